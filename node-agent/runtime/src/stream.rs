//! Streams between a user and a pod: commands, attached containers, and connections to ports.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use trireme_proto::v1::{StandardStreams, StreamChannel, StreamData, StreamOutcome};

pub use trireme_proto::v1::stream_frame::Frame;

/// Size of the pieces in which output is read, in bytes.
pub(super) const PIECE_BYTES: usize = 32 * 1024;

/// Target of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamTo {
    /// A new process in a running container.
    Command {
        /// The container.
        container_id: String,
        /// Program and arguments.
        command: Vec<String>,
        /// Standard streams that the user has.
        streams: StandardStreams,
    },
    /// The main process of a running container.
    Container {
        /// The container.
        container_id: String,
        /// Standard streams that the user has.
        streams: StandardStreams,
    },
    /// A TCP port of a pod.
    Port {
        /// The pod's sandbox.
        sandbox_id: String,
        /// The port.
        port: u16,
    },
}

/// The user's ends of a stream.
#[derive(Debug)]
pub struct StreamEnds {
    /// Frames from the user: data, ends of channels, and sizes of the terminal.
    pub input: mpsc::Receiver<Frame>,
    /// Frames for the user: data.
    pub output: mpsc::Sender<Frame>,
}

/// A running stream. It returns how it ended. Dropping it ends the command or the connection.
pub type StreamRun = BoxFuture<'static, StreamOutcome>;

/// Wraps data for the user.
pub(super) fn data(channel: StreamChannel, data: impl Into<bytes::Bytes>) -> Frame {
    Frame::Data(StreamData {
        channel: channel.into(),
        data: data.into(),
    })
}

/// Returns true for the end of standard input, or of what a user sends to a port.
pub(super) fn is_end_of_input(frame: &Frame) -> bool {
    matches!(frame, Frame::End(channel) if *channel == i32::from(StreamChannel::Stdin))
}

/// The outcome of a command with this exit code.
pub(super) fn exited(exit_code: i32) -> StreamOutcome {
    StreamOutcome {
        exit_code,
        error: String::new(),
    }
}

/// The outcome of a stream that failed.
pub(super) fn failed(error: impl Into<String>) -> StreamOutcome {
    StreamOutcome {
        exit_code: 0,
        error: error.into(),
    }
}

/// Runs a stream in a task that outlives its user. The token is cancelled when the user has gone.
pub(super) fn detached<F>(run: impl FnOnce(CancellationToken) -> F) -> StreamRun
where
    F: Future<Output = StreamOutcome> + Send + 'static,
{
    let gone = CancellationToken::new();
    let present = gone.clone().drop_guard();
    let task = trireme_task::spawn(run(gone));
    async move {
        let _present = present;
        task.await.unwrap_or_else(|error| failed(error.to_string()))
    }
    .boxed()
}

/// Sends what is read from `source` until its end.
pub(super) async fn copy(source: Option<impl AsyncRead + Unpin>, channel: StreamChannel, output: &mpsc::Sender<Frame>) {
    let Some(mut source) = source else { return };
    let mut piece = vec![0; PIECE_BYTES];
    while let Ok(count @ 1..) = source.read(&mut piece).await {
        if output.send(data(channel, piece[..count].to_vec())).await.is_err() {
            return;
        }
    }
}

/// Writes the user's data to a command's standard input, and closes that at the end of the data. Returns when the user has gone.
pub(super) async fn feed(mut input: mpsc::Receiver<Frame>, mut stdin: Option<impl AsyncWrite + Unpin>) {
    while let Some(frame) = input.recv().await {
        let is_closed = match (frame, &mut stdin) {
            // After an error, the command reads no more.
            (Frame::Data(StreamData { data, .. }), Some(pipe)) => pipe.write_all(&data).await.is_err(),
            (frame, _) => is_end_of_input(&frame),
        };
        if is_closed {
            stdin = None;
        }
    }
}

/// Connects a user to an open connection, until its peer has ended it.
pub fn carry(connection: impl AsyncRead + AsyncWrite + Send + 'static, ends: StreamEnds) -> StreamRun {
    let StreamEnds { mut input, output } = ends;
    async move {
        let (read, mut write) = tokio::io::split(connection);
        let from_user = async {
            while let Some(frame) = input.recv().await {
                let _ = match frame {
                    Frame::Data(StreamData { data, .. }) => write.write_all(&data).await,
                    frame if is_end_of_input(&frame) => write.shutdown().await,
                    _ => Ok(()),
                };
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = copy(Some(read), StreamChannel::Stdout, &output) => {}
            () = from_user => {}
        }
        exited(0)
    }
    .boxed()
}
