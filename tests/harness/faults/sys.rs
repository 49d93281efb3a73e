//! System calls for latency injection that our build of `nix` does not wrap. See seccomp_unotify(2) and the kernel's
//! `Documentation/networking/tuntap.rst`.

#![expect(unsafe_code, reason = "seccomp and TUN devices have only raw interfaces")]

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, FromRawFd},
    time::Duration,
};

use nix::{errno::Errno, libc};

/// Makes `fsync` and `fdatasync` of this thread and its future descendants wait for [`continue_call`]. Returns the listener.
pub(super) fn intercept_fsync() -> io::Result<File> {
    let instruction = |code: u32, k: u32, jt: u8| libc::sock_filter {
        code: code as u16,
        jt,
        jf: 0,
        k,
    };
    let mut filter = [
        // The system call number is at offset 0 of `seccomp_data`.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
        instruction(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // Without WAIT_KILLABLE_RECV, each signal would restart the call, and with it the delay.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    // SAFETY: `program` and `filter` outlive the call, which returns a new file descriptor.
    unsafe {
        let fd = libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            flags,
            &raw const program,
        );
        Ok(File::from_raw_fd(Errno::result(fd)? as i32))
    }
}

/// Returns the next intercepted call, or `None` if its caller was interrupted.
pub(super) fn receive_call(listener: &File) -> Option<libc::seccomp_notif> {
    // SAFETY: the struct holds only integers, and is the argument type of this request.
    unsafe {
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        (libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) == 0).then_some(call)
    }
}

/// Lets the kernel execute an intercepted call. Does nothing if the caller was killed.
pub(super) fn continue_call(listener: &File, id: u64) {
    let mut response = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: 0,
        flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
    };
    // SAFETY: the struct is the argument type of this request.
    let mut send = || unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
    while Errno::result(send()) == Err(Errno::EINTR) {}
}

/// Creates a TUN device in this thread's network namespace. Each read and write is one IP packet.
pub(super) fn create_tun(name: &str) -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (slot, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *slot = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the struct is the argument type of this request.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(file)
}

/// Waits for input and returns the events of poll(2): none after the timeout or a signal.
pub(super) fn poll(file: &File, timeout: Option<Duration>) -> libc::c_short {
    let mut entry = libc::pollfd {
        fd: file.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    let millis = timeout.map_or(-1, |timeout| timeout.as_micros().div_ceil(1_000) as i32);
    // SAFETY: the pointer is valid for one entry.
    unsafe { libc::poll(&raw mut entry, 1, millis) };
    entry.revents
}
