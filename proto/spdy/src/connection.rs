//! Reads frames from a stream and writes them to it.

use std::io;

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};

use crate::{Decoder, Encoder, Frame};

/// Free space for each read, in bytes.
const READ_BYTES: usize = 32 << 10;
/// Size up to which waiting frames are written together, in bytes.
const WRITE_BYTES: usize = 64 << 10;

/// Reads frames.
#[derive(Debug)]
pub struct FrameReader<R> {
    stream: R,
    decoder: Decoder,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader. `received` holds bytes that were read from the stream before.
    pub fn new(stream: R, received: &[u8]) -> Self {
        let mut decoder = Decoder::default();
        decoder.received().extend_from_slice(received);
        Self { stream, decoder }
    }

    /// Returns the next frame; `None` at the end of the stream. No frame is lost if the future is dropped.
    ///
    /// # Errors
    /// Those of the stream, and `InvalidData` for bytes that are not SPDY.
    pub async fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        loop {
            let frame = self.decoder.next_frame();
            if let Some(frame) = frame.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))? {
                return Ok(Some(frame));
            }
            self.decoder.received().reserve(READ_BYTES);
            if self.stream.read_buf(self.decoder.received()).await? == 0 {
                return Ok(None);
            }
        }
    }
}

/// Writes frames until all senders are gone, then ends the stream.
///
/// # Errors
/// Those of the stream.
pub async fn write_frames(mut stream: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Frame>) -> io::Result<()> {
    let (mut encoder, mut bytes) = (Encoder::default(), Vec::new());
    while let Some(frame) = frames.recv().await {
        encoder.encode(&frame, &mut bytes);
        while bytes.len() < WRITE_BYTES
            && let Ok(frame) = frames.try_recv()
        {
            encoder.encode(&frame, &mut bytes);
        }
        stream.write_all(&bytes).await?;
        stream.flush().await?;
        bytes.clear();
    }
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_travel_in_order() {
        let (near, far) = tokio::io::duplex(10);
        let (sender, queue) = mpsc::channel(1);
        let writer = trireme_task::spawn(write_frames(near, queue));
        let data = |text: &'static str| Frame::Data {
            stream: 1,
            data: text.into(),
            is_last: false,
        };
        trireme_task::spawn(async move {
            for frame in [Frame::Ping { id: 1 }, data("a"), Frame::Ping { id: 3 }] {
                sender.send(frame).await.unwrap();
            }
        });
        let mut reader = FrameReader::new(far, &[]);
        for expected in [Frame::Ping { id: 1 }, data("a"), Frame::Ping { id: 3 }] {
            assert_eq!(reader.next_frame().await.unwrap(), Some(expected));
        }
        assert_eq!(reader.next_frame().await.unwrap(), None);
        writer.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn other_bytes_are_an_error() {
        let mut reader = FrameReader::new(tokio::io::empty(), &[0xff; 8]);
        let error = reader.next_frame().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
