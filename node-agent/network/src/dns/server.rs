//! Listens for queries over UDP and TCP.
//!
//! Several agents on one machine share the address: the kernel gives each query to one of them, and to the others when one
//! ends.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::time::timeout;
use trireme_node_base::limits;

use super::permits::{Permit, Permits};
use super::respond;
use super::upstream::Upstream;
use crate::plan::services::{DNS_PORT, DNS_SOCKET_PORT};
use crate::state::SharedNetwork;

/// Answers queries at the cluster's DNS address for as long as the agent runs. The address must be one of the machine's.
pub(crate) async fn run(network: SharedNetwork, upstream: Upstream, address: IpAddr) {
    let at = SocketAddr::new(address, if *super::IS_MOVED { DNS_SOCKET_PORT } else { DNS_PORT });
    let mut was_told = false;
    loop {
        let (udp, tcp) = match (bind_udp(at), bind_tcp(at)) {
            (Ok(udp), Ok(tcp)) => (udp, tcp),
            (Err(error), _) | (_, Err(error)) => {
                if !was_told {
                    tracing::warn!(address = %at, %error, "cannot listen for DNS queries yet; trying again every second");
                }
                was_told = true;
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        tracing::info!(address = %at, "answering DNS queries");
        was_told = false;
        let udp = Arc::new(udp);
        let error = tokio::select! {
            Err(error) = serve_udp(&network, &upstream, &udp) => error,
            Err(error) = serve_tcp(&network, &upstream, &tcp) => error,
        };
        tracing::warn!(address = %at, %error, "listening for DNS queries failed; starting again");
    }
}

fn bind_udp(at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(at), Type::DGRAM, None)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    // The kernel's smaller default works, too.
    let _ = setsockopt(&socket, sockopt::RcvBufForce, &limits::DNS_UDP_BUFFER_BYTES);
    let _ = setsockopt(&socket, sockopt::SndBufForce, &limits::DNS_UDP_BUFFER_BYTES);
    socket.bind(&at.into())?;
    UdpSocket::from_std(socket.into())
}

fn bind_tcp(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = if at.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.set_recv_buffer_size(limits::DNS_TCP_BUFFER_BYTES)?;
    socket.set_send_buffer_size(limits::DNS_TCP_BUFFER_BYTES)?;
    socket.bind(at)?;
    socket.listen(limits::DNS_TCP_BACKLOG)
}

async fn serve_udp(
    network: &SharedNetwork,
    upstream: &Upstream,
    socket: &Arc<UdpSocket>,
) -> io::Result<std::convert::Infallible> {
    let (waiting, forwarded) = (Permits::default(), Permits::default());
    let mut buffer = vec![0; usize::from(limits::DNS_UDP_BYTES_MAX)];
    // This loop answers nothing itself: the kernel drops the queries of all clients if it falls behind.
    loop {
        let (length, sender) = socket.recv_from(&mut buffer).await?;
        let Some(place) = waiting.take(sender.ip()) else {
            continue;
        };
        let (query, forwarded) = (buffer[..length].to_vec(), forwarded.clone());
        let (network, upstream, socket) = (network.clone(), upstream.clone(), Arc::clone(socket));
        trireme_task::spawn(async move {
            place.wait_for_turn().await;
            drop(place);
            // The cluster's names go on while other name servers are slow.
            let permit = forwarded.take(sender.ip());
            let upstream = permit.is_some().then_some(&upstream);
            if let Some(response) = respond(&network, upstream, query, true).await {
                // A client that gets no response asks again.
                let _ = socket.try_send_to(&response, sender);
            }
        });
    }
}

async fn serve_tcp(
    network: &SharedNetwork,
    upstream: &Upstream,
    listener: &TcpListener,
) -> io::Result<std::convert::Infallible> {
    let permits = Permits::default();
    loop {
        let (stream, client) = listener.accept().await?;
        let Some(permit) = permits.take(client.ip()) else {
            continue;
        };
        let (network, upstream) = (network.clone(), upstream.clone());
        trireme_task::spawn(async move {
            // The client has closed the connection, or is too slow.
            let _ = serve_stream(&network, &upstream, &permit, stream).await;
        });
    }
}

async fn serve_stream(
    network: &SharedNetwork,
    upstream: &Upstream,
    permit: &Permit,
    mut stream: TcpStream,
) -> io::Result<()> {
    loop {
        let query = timeout(limits::DNS_TCP_IDLE, async {
            let length = stream.read_u16().await?;
            let mut query = vec![0; length.into()];
            stream.read_exact(&mut query).await?;
            io::Result::Ok(query)
        });
        let query = query.await??;
        permit.wait_for_turn().await;
        let Some(response) = respond(network, Some(upstream), query, false).await else {
            return Ok(());
        };
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes(), response.as_slice()].concat();
        timeout(limits::DNS_TCP_IDLE, stream.write_all(&framed)).await??;
    }
}
