//! The pause program: the first process of a pod. It holds the pod's namespaces open, reaps orphans, and ends at SIGTERM or
//! SIGINT.
//!
//! `build.rs` compiles it into the agent, which packs it into the pause image. It uses neither the standard library nor the
//! C library, so it is a static program of a few kilobytes on every machine that has a Rust compiler.
#![no_std]
#![no_main]

use core::arch::{asm, global_asm};
use core::panic::PanicInfo;

const SIGINT: isize = 2;
const SIGTERM: isize = 15;
const SIGCHLD: isize = 17;
const SIG_BLOCK: usize = 0;
const WNOHANG: usize = 1;
const ANY_CHILD: usize = usize::MAX;
/// Signals that the program waits for, as the kernel's bit set: signal N is bit N - 1.
static SIGNALS: u64 = 1 << (SIGINT - 1) | 1 << (SIGTERM - 1) | 1 << (SIGCHLD - 1);

#[cfg(target_arch = "x86_64")]
mod number {
    pub const RT_SIGPROCMASK: usize = 14;
    pub const WAIT4: usize = 61;
    pub const RT_SIGTIMEDWAIT: usize = 128;
    pub const EXIT_GROUP: usize = 231;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub const EXIT_GROUP: usize = 94;
    pub const RT_SIGPROCMASK: usize = 135;
    pub const RT_SIGTIMEDWAIT: usize = 137;
    pub const WAIT4: usize = 260;
}

// The kernel starts a program with an aligned stack and without a return address. A call gives `run` what the ABI promises.
#[cfg(target_arch = "x86_64")]
global_asm!(".globl _start", "_start:", "call {run}", "ud2", run = sym run);
#[cfg(target_arch = "aarch64")]
global_asm!(".globl _start", "_start:", "bl {run}", "brk #1", run = sym run);

extern "C" fn run() -> ! {
    let signals = &raw const SIGNALS as usize;
    // A blocked signal is queued, not ignored, although this is the first process of its PID namespace.
    system_call(number::RT_SIGPROCMASK, [SIG_BLOCK, signals, 0, size_of::<u64>()]);
    loop {
        match system_call(number::RT_SIGTIMEDWAIT, [signals, 0, 0, size_of::<u64>()]) {
            SIGINT | SIGTERM => break,
            _ => while system_call(number::WAIT4, [ANY_CHILD, 0, WNOHANG, 0]) > 0 {},
        }
    }
    system_call(number::EXIT_GROUP, [0; 4]);
    loop {}
}

#[cfg(target_arch = "x86_64")]
fn system_call(number: usize, arguments: [usize; 4]) -> isize {
    let result;
    // SAFETY: the calls above write no memory: each pointer but the signal set's is null.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") arguments[0],
            in("rsi") arguments[1],
            in("rdx") arguments[2],
            in("r10") arguments[3],
            lateout("rcx") _,
            lateout("r11") _,
            options(nostack),
        );
    }
    result
}

#[cfg(target_arch = "aarch64")]
fn system_call(number: usize, arguments: [usize; 4]) -> isize {
    let result;
    // SAFETY: the calls above write no memory: each pointer but the signal set's is null.
    unsafe {
        asm!(
            "svc #0",
            in("x8") number,
            inlateout("x0") arguments[0] => result,
            in("x1") arguments[1],
            in("x2") arguments[2],
            in("x3") arguments[3],
            options(nostack),
        );
    }
    result
}

#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    loop {}
}
