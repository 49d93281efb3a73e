//! Slow disks and slow links for any cluster on loopback, adjustable while it runs.
//!
//! A process inherits the network namespace and the seccomp filter of the thread that starts it. So the code that starts
//! a cluster only has to run in a [`Sandbox`].

use std::{
    collections::VecDeque,
    fs::File,
    io::{Read, Write},
    marker::PhantomData,
    ops::RangeInclusive,
    path::Path,
    sync::mpsc,
    time::Duration,
};

use anyhow::{Context, Result};
use nix::{
    libc,
    sched::{CloneFlags, unshare},
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{
    sys,
    tool::{run, run_with_input},
};

/// Name of the TUN device and of the nftables table that feeds it.
const DEVICE: &str = "latency";
/// Ethernet's MTU in bytes, so that TCP's slow start takes as many round trips as on a real link.
const MTU: usize = 1_500;

/// A thread with a private network namespace. It is not `Send`, so its faults cannot reach the host.
#[derive(Debug)]
pub struct Sandbox(PhantomData<*const ()>);

/// Delays `fsync` and `fdatasync`. Concurrent calls wait in parallel, and reads and buffered writes are not delayed.
#[derive(Debug)]
pub struct DiskLatency(watch::Sender<DiskSettings>);

#[derive(Debug)]
struct DiskSettings {
    latency_ms: RangeInclusive<u64>,
    process: Option<i64>,
    stalled_until: Instant,
}

/// Delays TCP packets, including handshakes and resets. It does not need netem, which some kernels lack.
#[derive(Debug)]
pub struct LinkLatency<'a> {
    one_way: watch::Sender<Duration>,
    ports: String,
    _sandbox: &'a Sandbox,
}

impl Sandbox {
    /// Runs `work` in a new sandbox, with a Tokio runtime of its own.
    ///
    /// # Errors
    /// Without root, or if `work` fails or panics.
    pub async fn run<T: Send + 'static>(work: impl AsyncFnOnce(&Self) -> Result<T> + Send + 'static) -> Result<T> {
        let enter = move || {
            unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace: run as root")?;
            run(&["ip", "link", "set", "lo", "up", "mtu", &MTU.to_string()])?;
            tokio::runtime::Runtime::new()?.block_on(Box::pin(work(&Self(PhantomData))))
        };
        let (sender, receiver) = oneshot::channel();
        std::thread::spawn(move || drop(sender.send(enter())));
        receiver.await.context("the sandbox thread panicked")?
    }

    /// Takes control of the disk latency of all processes that this thread starts from now on. It is zero at first.
    ///
    /// # Errors
    /// On the second call, and before Linux 5.19.
    pub fn disks(&self) -> Result<DiskLatency> {
        let (sender, settings) = watch::channel(DiskSettings {
            latency_ms: 0..=0,
            process: None,
            stalled_until: Instant::now(),
        });
        // The listener hangs up when the filter's last user exits, so its own thread must not inherit the filter.
        let (hand_over, listener) = mpsc::channel();
        std::thread::spawn(move || {
            let Ok(listener) = listener.recv() else { return };
            let receive = || sys::receive_call(&listener).map(|call| (settings.borrow().due(call.pid), call.id));
            delay(&listener, receive, |id| sys::continue_call(&listener, id));
        });
        hand_over.send(
            sys::intercept_fsync().context("cannot intercept fsync: seccomp of Linux 5.19 or later is needed")?,
        )?;
        Ok(DiskLatency(sender))
    }

    /// Takes control of the latency of all connections to these ports, or to any port if there are none. It is zero at first.
    ///
    /// # Errors
    /// On the second call, and without `/dev/net/tun`.
    pub fn links(&self, ports: &[u16]) -> Result<LinkLatency<'_>> {
        let tun = sys::create_tun(DEVICE).context("cannot create a TUN device")?;
        run(&["ip", "link", "set", DEVICE, "up", "txqueuelen", "10000"])?;
        // Delayed packets are routed again, as if they came from outside.
        for (device, setting, value) in [
            ("lo", "route_localnet", "1"),
            ("lo", "accept_local", "1"),
            ("lo", "rp_filter", "0"),
            ("all", "rp_filter", "0"),
        ] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/{device}/{setting}"), value)?;
        }
        let (one_way, latency) = watch::channel(Duration::ZERO);
        std::thread::spawn(move || {
            let receive = || {
                let mut packet = [0; MTU];
                let length = (&tun).read(&mut packet).ok()?;
                Some((Instant::now() + *latency.borrow(), packet[..length].to_vec()))
            };
            delay(&tun, receive, |packet| drop((&tun).write(&packet)));
        });
        let ports = match ports {
            [] => "1-65535".to_owned(),
            _ => ports.iter().map(u16::to_string).collect::<Vec<_>>().join(","),
        };
        Ok(LinkLatency {
            one_way,
            ports,
            _sandbox: self,
        })
    }
}

impl DiskLatency {
    /// Adds a uniformly random latency to each later sync of one process, or of all. Replaces the previous setting.
    pub fn set(&self, latency_ms: RangeInclusive<u64>, process: Option<i64>) {
        self.0
            .send_modify(|settings| (settings.latency_ms, settings.process) = (latency_ms, process));
    }

    /// Lets no new sync complete for `duration`.
    pub fn stall(&self, duration: Duration) {
        self.0
            .send_modify(|settings| settings.stalled_until = Instant::now() + duration);
    }
}

impl DiskSettings {
    /// Returns when a sync that `thread` starts now may proceed.
    fn due(&self, thread: u32) -> Instant {
        let mut due = Instant::now();
        let has_thread = |process| Path::new(&format!("/proc/{process}/task/{thread}")).exists();
        if self.process.is_none_or(has_thread) {
            due += Duration::from_millis(rand::random_range(self.latency_ms.clone()));
        }
        due.max(self.stalled_until)
    }
}

impl LinkLatency<'_> {
    /// Sets the round-trip time, also of open connections. At zero, packets stay in the kernel.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn set(&self, round_trip_ms: u64) -> Result<()> {
        self.one_way.send_replace(Duration::from_millis(round_trip_ms) / 2);
        let mut rules = format!("add table netdev {DEVICE}\nflush table netdev {DEVICE}\n");
        let ports = if round_trip_ms > 0 { &self.ports } else { "0" };
        // Packets return through `lo`, because an agent's rules drop loopback addresses on other devices.
        rules += &format!(
            "table netdev {DEVICE} {{
                chain divert {{
                    type filter hook ingress device lo priority 0
                    meta mark 1 meta mark set 0 notrack accept
                    tcp sport {{ {ports} }} fwd ip to 127.0.0.1 device {DEVICE}
                    tcp dport {{ {ports} }} fwd ip to 127.0.0.1 device {DEVICE}
                }}
                chain deliver {{
                    type filter hook ingress device {DEVICE} priority 0
                    meta mark set 1 fwd ip to 127.0.0.1 device lo
                }}
            }}\n"
        );
        run_with_input(&["nft", "-f", "-"], &rules).map(drop)
    }
}

impl Drop for LinkLatency<'_> {
    fn drop(&mut self) {
        // Deleting the device ends its thread.
        if let Err(error) = self.set(0).and(run(&["ip", "link", "delete", DEVICE])) {
            eprintln!("{error:#}");
        }
    }
}

/// Receives items from `source` and releases each when it is due, until the source is gone.
fn delay<T>(source: &File, receive: impl Fn() -> Option<(Instant, T)>, release: impl Fn(T)) {
    let mut queue: VecDeque<(Instant, T)> = VecDeque::new();
    loop {
        let events = sys::poll(source, queue.front().map(|(due, _)| *due - Instant::now()));
        if events & libc::POLLIN != 0 {
            if let Some((due, item)) = receive() {
                queue.insert(queue.partition_point(|(other, _)| *other <= due), (due, item));
            }
        // A seccomp listener also reports an error if a signal interrupts the poll, so ask again.
        } else if events != 0 && sys::poll(source, Some(Duration::ZERO)) == events {
            return;
        }
        while let Some((_, item)) = queue.pop_front_if(|(due, _)| *due <= Instant::now()) {
            release(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn syncs_of_child_processes_and_tcp_resets_are_delayed() -> Result<()> {
        if !trireme_require::root() {
            return Ok(());
        }
        // A busy host cannot break a lower bound.
        let is_delayed = |since: Instant| since.elapsed() >= Duration::from_millis(200);
        Sandbox::run(async move |sandbox| {
            let (disks, links) = (sandbox.disks()?, sandbox.links(&[99])?);
            let file = tempfile::NamedTempFile::new()?;
            let path = file.path().display().to_string();

            let start = Instant::now();
            disks.stall(Duration::from_millis(200));
            run(&["sync", &path])?;
            assert!(is_delayed(start));

            disks.set(200..=200, None);
            let start = Instant::now();
            run(&["sync", "--data", &path])?;
            assert!(is_delayed(start));

            links.set(200)?;
            let start = Instant::now();
            let error = std::net::TcpStream::connect("127.0.0.1:99").unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
            assert!(is_delayed(start));
            Ok(())
        })
        .await
    }
}
