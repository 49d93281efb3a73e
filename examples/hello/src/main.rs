//! The small static program that the demonstration and the tests run in pods.
//!
//! It has no dependencies beyond the standard library, so that its image is one file. Its modes are
//! chosen by the first argument; without one it serves HTTP. It is not part of the product: nothing
//! in Trireme links it.

mod look;
mod serve;
mod signals;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

const USAGE: &str = "usage: hello [serve | relay HOST:PORT | fetch URL [COUNT] | pause | exit CODE | sleep SECONDS | crash | log LINES | env | cat FILE | write FILE TEXT | exists FILE | fill MEBIBYTES | child ARGUMENTS | leave ARGUMENTS | silent ARGUMENTS | expect BYTES | look QUESTIONS]";

/// Longest pause in another server's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let rest: Vec<&str> = arguments.iter().skip(1).map(String::as_str).collect();
    match rest.as_slice() {
        [] | ["serve"] => serve::serve(None),
        ["relay", address] => serve::serve(Some(address)),
        ["fetch", url] => fetch(url, "1"),
        ["fetch", url, count] => fetch(url, count),
        ["pause"] => pause(),
        ["exit", code] => exit(code),
        ["sleep", seconds] => sleep(seconds),
        ["crash"] => std::process::abort(),
        ["log", count] => log(count),
        ["env"] => print_environment(),
        ["cat", path] => print_file(path),
        ["write", path, text] => write_file(path, text),
        ["fill", mebibytes] => fill(mebibytes),
        ["child", arguments @ ..] => child(arguments),
        ["leave", arguments @ ..] => leave(arguments),
        ["silent", arguments @ ..] => silent(arguments),
        ["expect", bytes] => expect_input(bytes),
        ["look", questions @ ..] => look::answer(questions),
        ["exists", path] => ExitCode::from(u8::from(!std::path::Path::new(path).exists())),
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    eprintln!("{USAGE}");
    ExitCode::from(2)
}

/// Sleeps until SIGTERM or SIGINT and reaps orphans, since it is the first process of its PID namespace.
fn pause() -> ExitCode {
    signals::reap_until_terminated();
    ExitCode::SUCCESS
}

fn exit(code: &str) -> ExitCode {
    code.parse::<u8>().map_or_else(|_| usage(), ExitCode::from)
}

/// Sleeps, and ends early and cleanly on SIGTERM.
#[expect(
    clippy::disallowed_methods,
    reason = "this program has one thread and no async runtime"
)]
fn sleep(seconds: &str) -> ExitCode {
    let Ok(seconds) = seconds.parse::<u64>() else {
        return usage();
    };
    signals::exit_on_termination("hello: terminated while asleep\n");
    println!("hello: sleeping for {seconds} s");
    std::thread::sleep(Duration::from_secs(seconds));
    ExitCode::SUCCESS
}

/// Uses memory until it is terminated.
fn fill(mebibytes: &str) -> ExitCode {
    let Ok(mebibytes) = mebibytes.parse::<usize>() else {
        return usage();
    };
    let memory = vec![1_u8; mebibytes * 1024 * 1024];
    println!("hello: using {} bytes", std::hint::black_box(&memory).len());
    pause()
}

/// Runs this program again with other arguments, and ends as a shell does: with its exit code, or 128 and its signal.
fn child(arguments: &[&str]) -> ExitCode {
    let status =
        std::env::current_exe().and_then(|program| std::process::Command::new(program).args(arguments).status());
    match status {
        Ok(status) => {
            let signal = std::os::unix::process::ExitStatusExt::signal(&status);
            let code = status.code().or(signal.map(|signal| 128 + signal));
            ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
        }
        Err(error) => {
            eprintln!("cannot run a child: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs this program again with other arguments, and ends without waiting for it. It keeps the output open.
fn leave(arguments: &[&str]) -> ExitCode {
    let spawned =
        std::env::current_exe().and_then(|program| std::process::Command::new(program).args(arguments).spawn());
    ExitCode::from(u8::from(spawned.is_err()))
}

/// Closes standard output, and becomes this program with other arguments.
fn silent(arguments: &[&str]) -> ExitCode {
    let mut command = std::process::Command::new("/proc/self/exe");
    command.args(arguments).stdout(std::process::Stdio::null());
    eprintln!(
        "cannot run again: {}",
        std::os::unix::process::CommandExt::exec(&mut command)
    );
    ExitCode::FAILURE
}

/// Fails unless standard input has this many bytes.
fn expect_input(bytes: &str) -> ExitCode {
    let count = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    ExitCode::from(u8::from(count.ok() != bytes.parse().ok()))
}

/// Writes numbered lines to standard output, each tenth to standard error.
fn log(count: &str) -> ExitCode {
    let Ok(count) = count.parse::<u64>() else {
        return usage();
    };
    let mut stdout = std::io::stdout().lock();
    for number in 1..=count {
        if number % 10 == 0 {
            eprintln!("line {number}");
        } else if writeln!(stdout, "line {number}").is_err() {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Returns the body of what a web server answers. The port is 80 if the URL names none; `http://` may be left out.
fn ask(url: &str) -> std::io::Result<String> {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let has_port = host
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let address = if has_port {
        host.to_owned()
    } else {
        format!("{host}:80")
    };
    let mut stream = std::net::TcpStream::connect(address)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    write!(stream, "GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n")?;
    let answer = std::io::read_to_string(stream)?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if head.split_whitespace().nth(1) == Some("200") {
        Ok(body.to_owned())
    } else {
        Err(std::io::Error::other(format!(
            "the server answers {:?}",
            head.lines().next().unwrap_or("")
        )))
    }
}

/// Prints what a web server answers to each of some requests.
fn fetch(url: &str, count: &str) -> ExitCode {
    let Ok(count) = count.parse::<u64>() else {
        return usage();
    };
    for _ in 0..count {
        match ask(url) {
            Ok(body) => println!("{}", body.trim_end()),
            Err(error) => {
                eprintln!("cannot fetch {url}: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

fn print_environment() -> ExitCode {
    let mut variables: Vec<(String, String)> = std::env::vars().collect();
    variables.sort();
    for (name, value) in variables {
        println!("{name}={value}");
    }
    ExitCode::SUCCESS
}

fn write_file(path: &str, text: &str) -> ExitCode {
    match std::fs::write(path, text) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot write {path}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn print_file(path: &str) -> ExitCode {
    match std::fs::read_to_string(path) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("cannot read {path}: {error}");
            ExitCode::FAILURE
        }
    }
}
