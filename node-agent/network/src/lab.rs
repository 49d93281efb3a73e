//! A node with two pods, and everything else of a small network, in network namespaces of their own.

mod sctp;
mod tap;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;

use self::tap::Tap;
use crate::plan::Protocol;
use crate::plan::cases::{A, B, C, Caller, D, NODE, OUTSIDE, POD_PORT, address, twin, twin_text, untwin};
use crate::plan::policy_worlds::PORTS;

/// Time without an answer after which a call counts as dropped.
pub(crate) const PATIENCE: Duration = Duration::from_millis(300);

type Work = Box<dyn FnOnce() + Send>;

/// A network namespace, held by a thread that works in it.
#[derive(Clone)]
pub(crate) struct Namespace {
    thread: i32,
    work: mpsc::Sender<Work>,
}

impl Namespace {
    fn new() -> Self {
        let (work, orders) = mpsc::channel::<Work>();
        let (sender, thread) = mpsc::channel();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            // Else the first IPv6 packets wait until the kernel has looked for others with the same addresses.
            std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0").unwrap();
            sender.send(nix::unistd::gettid().as_raw()).unwrap();
            orders.into_iter().for_each(|order| order());
        });
        let namespace = Self {
            thread: thread.recv().unwrap(),
            work,
        };
        namespace.ip("link set lo up");
        namespace
    }

    /// Does something in the namespace.
    pub(crate) fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, outcome) = mpsc::channel();
        let order = move || {
            let _ = sender.send(work());
        };
        self.work.send(Box::new(order)).unwrap();
        outcome.recv().expect("the work in the namespace panicked")
    }

    /// Runs a program in the namespace; returns what it printed.
    pub(crate) fn command(&self, line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let output = self.run(move || Command::new(&words[0]).args(&words[1..]).output().unwrap());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn ip(&self, arguments: &str) {
        self.command(&format!("ip {arguments}"));
    }

    /// Runs `ip` twice, the second time with IPv6 addresses.
    fn ip_of_both(&self, arguments: &str) {
        self.ip(arguments);
        let words: Vec<String> = arguments.split(' ').map(twin_text).collect();
        // The kernel would first look for others with the address.
        let flag = if arguments.starts_with("addr") { " nodad" } else { "" };
        self.ip(&format!("-6 {}{flag}", words.join(" ")));
    }
}

/// Result of a call. Calls over IPv6 are answered with the IPv4 addresses that those of the lab stand for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    /// The address that answered, and the one that it saw.
    From(IpAddr, IpAddr),
    Refused,
    Silence,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) from: &'static str,
    pub(crate) to: SocketAddr,
    pub(crate) protocol: Protocol,
}

/// Address of the node in the range of its pods.
pub(crate) const GATEWAY: &str = "10.200.1.1";

/// A connection over TCP to a server that [`Lab::echo`] has started.
pub(crate) struct Connection(TcpStream);

impl Connection {
    /// True if the server answers within this time.
    pub(crate) fn is_answered(&mut self, patience: Duration) -> bool {
        self.0.set_read_timeout(Some(patience)).unwrap();
        let mut answer = [0];
        self.0.write_all(b"?").is_ok() && self.0.read_exact(&mut answer).is_ok()
    }

    /// True if the next request is answered with a reset within this time.
    pub(crate) fn is_reset(&mut self, patience: Duration) -> bool {
        self.0.set_read_timeout(Some(patience)).unwrap();
        let answered = self.0.write_all(b"?").and_then(|()| self.0.read_exact(&mut [0]));
        answered.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
    }
}

pub(crate) struct Lab {
    pub(crate) node: Namespace,
    a: Namespace,
    b: Namespace,
    /// Everything behind the node's own link: the pods of the other node, and a machine outside the cluster.
    pub(crate) elsewhere: Namespace,
}

impl Lab {
    /// `None` without the right to make network namespaces.
    pub(crate) fn new() -> Option<Self> {
        if !trireme_require::root() {
            return None;
        }
        let [node, a, b, elsewhere] = std::array::from_fn(|_| Namespace::new());
        for (index, (pod, address)) in [(&a, A), (&b, B)].into_iter().enumerate() {
            node.ip(&format!(
                "link add pod{index} type veth peer name eth0 netns {}",
                pod.thread
            ));
            node.ip_of_both(&format!("addr add {GATEWAY}/32 dev pod{index}"));
            node.ip(&format!("link set pod{index} group {} up", super::POD_INTERFACE_GROUP));
            node.ip_of_both(&format!("route add {address}/32 dev pod{index}"));
            pod.ip_of_both(&format!("addr add {address}/32 dev eth0"));
            pod.ip("link set eth0 up");
            pod.ip_of_both(&format!("route add {GATEWAY}/32 dev eth0"));
            pod.ip_of_both(&format!("route add default via {GATEWAY}"));
        }
        node.ip(&format!(
            "link add eth0 type veth peer name eth0 netns {}",
            elsewhere.thread
        ));
        node.ip_of_both(&format!("addr add {NODE}/24 dev eth0"));
        node.ip("link set eth0 up");
        node.ip_of_both("route add default via 10.77.0.2");
        elsewhere.ip_of_both("addr add 10.77.0.2/24 dev eth0");
        for address in [OUTSIDE, C, D] {
            elsewhere.ip_of_both(&format!("addr add {address}/32 dev eth0"));
        }
        elsewhere.ip("link set eth0 up");
        elsewhere.ip_of_both("route add 10.200.1.0/24 via 10.77.0.1");
        // Calls to services come from the machine outside.
        for range in ["10.96.0.0/16", "10.88.0.0/16"] {
            elsewhere.ip_of_both(&format!("route add {range} via {NODE} src {OUTSIDE}"));
        }
        elsewhere.ip_of_both(&format!("route add {NODE}/32 dev eth0 src {OUTSIDE}"));
        node.run(|| {
            for setting in [
                "ipv4/ip_forward",
                "ipv4/conf/all/route_localnet",
                "ipv6/conf/all/forwarding",
            ] {
                std::fs::write(format!("/proc/sys/net/{setting}"), "1").unwrap();
            }
        });
        let lab = Self { node, a, b, elsewhere };
        for pod in [A, B, C, D, OUTSIDE] {
            lab.end(pod).run(move || {
                for port in PORTS {
                    serve(SocketAddr::new(address(pod), port));
                    serve(SocketAddr::new(twin(address(pod)), port));
                }
                sctp::serve(pod.parse().unwrap(), POD_PORT);
            });
        }
        Some(lab)
    }

    /// A runtime whose threads work in the node's namespace, like the thread that starts them.
    pub(crate) fn runtime(&self) -> tokio::runtime::Runtime {
        self.node.run(|| {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(1).enable_all().build().unwrap()
        })
    }

    /// Starts a server that sends back what it receives.
    pub(crate) fn echo(&self, own: SocketAddr) {
        let serve = move || {
            let listener = TcpListener::bind(own).unwrap();
            std::thread::spawn(move || {
                for stream in listener.incoming() {
                    let stream = stream.unwrap();
                    std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
                }
            });
        };
        self.end(&own.ip().to_string()).run(serve);
    }

    /// Opens a connection that stays.
    pub(crate) fn connect(&self, call: Call) -> Connection {
        let connect = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(own_end(call)).unwrap();
                socket.connect(call.to).await.unwrap().into_std().unwrap()
            })
        };
        let stream = self.end(call.from).run(connect);
        stream.set_nonblocking(false).unwrap();
        Connection(stream)
    }

    /// Hears the TCP segments to an address.
    pub(crate) fn tap(&self, own: &'static str, patience: Duration) -> Tap {
        self.end(own).run(move || Tap::open(own.parse().unwrap(), patience))
    }

    /// Opens a socket that goes on sending from the same port.
    pub(crate) fn sender(&self, call: Call) -> UdpSocket {
        self.end(call.from).run(move || {
            let socket = UdpSocket::bind(own_end(call)).unwrap();
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.connect(call.to).unwrap();
            socket
        })
    }

    /// The namespace that has an address.
    pub(crate) fn end(&self, address: &str) -> &Namespace {
        match address {
            A => &self.a,
            B => &self.b,
            NODE | GATEWAY => &self.node,
            _ => &self.elsewhere,
        }
    }

    /// Makes all calls at the same time.
    pub(crate) fn call(&self, calls: &[Call]) -> Vec<Reply> {
        let threads = calls.iter().map(|call| {
            let call = *call;
            // A thread is in the namespace of the thread that starts it.
            self.end(call.from)
                .run(move || std::thread::spawn(move || make_call(call)))
        });
        let threads: Vec<_> = threads.collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    }
}

pub(crate) const fn caller_address(caller: Caller) -> &'static str {
    match caller {
        Caller::Pod => A,
        Caller::Node => NODE,
        Caller::Outside => OUTSIDE,
    }
}

/// Answers with the own address and the caller's.
pub(crate) fn serve(own: SocketAddr) {
    let answer = move |caller: SocketAddr| format!("{} {}", own.ip(), caller.ip());
    let listener = TcpListener::bind(own).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let text = answer(stream.peer_addr().unwrap());
            let _ = stream.write_all(text.as_bytes());
        }
    });
    let socket = UdpSocket::bind(own).unwrap();
    std::thread::spawn(move || {
        let mut question = [0; 16];
        while let Ok((_, caller)) = socket.recv_from(&mut question) {
            let _ = socket.send_to(answer(caller).as_bytes(), caller);
        }
    });
}

fn make_call(call: Call) -> Reply {
    let answer = match call.protocol {
        Protocol::Tcp => ask_tcp(call),
        Protocol::Udp => ask_udp(call),
        Protocol::Sctp => match own_end(call).ip() {
            IpAddr::V4(own) => sctp::ask(own, call.to, PATIENCE),
            IpAddr::V6(_) => panic!("the lab has SCTP over IPv4 only"),
        },
    };
    match answer {
        Ok(text) => {
            let (own, caller) = text.split_once(' ').expect("two addresses");
            Reply::From(untwin(address(own)), untwin(address(caller)))
        }
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Reply::Refused,
        Err(error)
            if [
                ErrorKind::TimedOut,
                ErrorKind::HostUnreachable,
                ErrorKind::WouldBlock,
                ErrorKind::PermissionDenied,
            ]
            .contains(&error.kind()) =>
        {
            Reply::Silence
        }
        Err(error) => panic!("{call:?}: {error}"),
    }
}

fn ask_tcp(call: Call) -> std::io::Result<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let socket = if call.to.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        socket.bind(own_end(call))?;
        let connecting = tokio::time::timeout(PATIENCE, socket.connect(call.to));
        let mut stream = connecting.await.map_err(|_| ErrorKind::TimedOut)??;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    })
}

fn ask_udp(call: Call) -> std::io::Result<String> {
    let socket = UdpSocket::bind(own_end(call))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(call.to)?;
    socket.send(b"?")?;
    let mut answer = [0; 64];
    let length = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

/// Returns the caller's end. Each call has a new port: the kernel could choose that of an earlier call, which the node still tracks
/// and lets pass.
fn own_end(call: Call) -> SocketAddr {
    /// The ports between those of the lab's servers and the node ports.
    const SOURCE_PORTS: Range<u16> = 11_000..30_000;
    static CALLS: AtomicU16 = AtomicU16::new(0);
    let port = SOURCE_PORTS.start + CALLS.fetch_add(1, Ordering::Relaxed) % (SOURCE_PORTS.end - SOURCE_PORTS.start);
    let is_shared = [OUTSIDE, C, D].contains(&call.from);
    let own = match (is_shared, call.to.is_ipv4()) {
        (true, true) => address(call.from),
        (true, false) => twin(address(call.from)),
        (false, true) => Ipv4Addr::UNSPECIFIED.into(),
        (false, false) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(own, port)
}
