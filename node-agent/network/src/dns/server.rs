//! The DNS daemon: listens for queries over UDP and TCP.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use prost::Message as _;
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use trireme_node_base::limits;
use trireme_proto::v1::NetworkMessage;

use super::permits::{Permit, Permits};
use super::respond;
use super::upstream::Upstream;
use crate::state::SharedNetwork;

/// Runs the DNS daemon if an agent has started this process as one; returns `None` at once otherwise. A binary that embeds the agent
/// must call this before it starts any thread.
pub fn dns_main() -> Option<ExitCode> {
    let network = SharedNetwork::default();
    let apply = |message: Vec<u8>| {
        network.receive(NetworkMessage::decode(prost::bytes::Bytes::from(message))?);
        Ok(())
    };
    trireme_runtime::daemon::main(super::DAEMON, apply, |addresses, inherited| {
        let sockets = listen(addresses, inherited)?;
        // None of the addresses is asked for other names: the query would go in a circle.
        let upstream = Upstream::new(addresses.iter().map(SocketAddr::ip).collect());
        Ok(serve(&network, upstream, sockets))
    })
}

/// Returns the sockets for each address. It prefers `inherited` ones: the queries in their queues would be lost otherwise.
fn listen(
    addresses: &[SocketAddr],
    inherited: impl Iterator<Item = OwnedFd>,
) -> io::Result<Vec<(UdpSocket, TcpListener)>> {
    let is_listener =
        |socket: &Socket| socket.r#type().ok() == Some(Type::DGRAM) || socket.is_listener().unwrap_or(false);
    let describe = |socket: Socket| Some(((socket.local_addr().ok()?.as_socket()?, socket.r#type().ok()?), socket));
    let inherited: Vec<_> = inherited
        .map(Socket::from)
        .filter(is_listener)
        .filter_map(describe)
        .collect();
    let mut sockets = Vec::new();
    for &at in addresses {
        let open = |kind| match inherited.iter().find(|(found, _)| *found == (at, kind)) {
            Some((_, socket)) => socket.try_clone(),
            None => bind(at, kind),
        };
        match (open(Type::DGRAM), open(Type::STREAM)) {
            (Ok(udp), Ok(tcp)) => sockets.push((UdpSocket::from_std(udp.into())?, TcpListener::from_std(tcp.into())?)),
            // A kernel without IPv6 still serves IPv4.
            (Err(error), _) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => {}
            (Err(error), _) | (_, Err(error)) => {
                return Err(io::Error::other(format!("cannot listen at {at}: {error}")));
            }
        }
    }
    Ok(sockets)
}

fn bind(at: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), kind, None)?;
    // A predecessor whose sockets could not be copied still listens.
    socket.set_reuse_port(true)?;
    // The address may not be on an interface yet. The option holds for IPv6, too.
    setsockopt(&socket, sockopt::IpFreebind, &true)?;
    socket.set_nonblocking(true)?;
    if kind == Type::DGRAM {
        // The kernel's smaller default works, too.
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &limits::DNS_UDP_BUFFER_BYTES);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &limits::DNS_UDP_BUFFER_BYTES);
        socket.bind(&at.into())?;
    } else {
        socket.set_reuse_address(true)?;
        socket.set_recv_buffer_size(limits::DNS_TCP_BUFFER_BYTES as usize)?;
        socket.set_send_buffer_size(limits::DNS_TCP_BUFFER_BYTES as usize)?;
        socket.bind(&at.into())?;
        socket.listen(limits::DNS_TCP_BACKLOG.cast_signed())?;
    }
    Ok(socket)
}

/// Accepts queries until it is dropped. Accepted ones have their own tasks, which go on.
async fn serve(network: &SharedNetwork, upstream: Upstream, sockets: Vec<(UdpSocket, TcpListener)>) {
    let mut listeners = JoinSet::new();
    for (udp, tcp) in sockets {
        listeners.spawn(trireme_task::boxed(serve_udp(
            network.clone(),
            upstream.clone(),
            Arc::new(udp),
        )));
        listeners.spawn(trireme_task::boxed(serve_tcp(network.clone(), upstream.clone(), tcp)));
    }
    listeners.join_next().await;
}

async fn serve_udp(network: SharedNetwork, upstream: Upstream, socket: Arc<UdpSocket>) {
    let (waiting, forwarded) = (Permits::default(), Permits::default());
    let mut buffer = vec![0; usize::from(limits::DNS_UDP_BYTES_MAX)];
    // This loop answers nothing itself: the kernel drops the queries of all clients if it falls behind.
    loop {
        let Ok((length, sender)) = socket.recv_from(&mut buffer).await else {
            sleep(limits::DNS_RETRY_DELAY).await;
            continue;
        };
        let Some(place) = waiting.take(sender.ip()) else {
            continue;
        };
        let (query, forwarded) = (buffer[..length].to_vec(), forwarded.clone());
        let (network, upstream, socket) = (network.clone(), upstream.clone(), Arc::clone(&socket));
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

async fn serve_tcp(network: SharedNetwork, upstream: Upstream, listener: TcpListener) {
    let permits = Permits::default();
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            sleep(limits::DNS_RETRY_DELAY).await;
            continue;
        };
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
