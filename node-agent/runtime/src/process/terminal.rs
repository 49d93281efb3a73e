//! Terminals for commands: a pair of devices of which the agent has one end and the command the other.

use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use tokio::net::unix::pipe;

/// The agent's end of a terminal. Closing it sends SIGHUP to the command.
pub(super) struct Terminal {
    /// Tokio reads and writes this device as it does pipes.
    output: pipe::Receiver,
    input: pipe::Sender,
}

impl Terminal {
    /// Creates a terminal. Returns the command's end, too.
    pub(super) fn open() -> io::Result<(Self, OwnedFd)> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let end = openpt(flags)?;
        grantpt(&end)?;
        unlockpt(&end)?;
        let other = ioctl_tiocgptpeer(&end, flags)?;
        rustix::io::ioctl_fionbio(&end, true)?;
        let terminal = Self {
            output: pipe::Receiver::from_file_unchecked(File::from(end.try_clone()?))?,
            input: pipe::Sender::from_file_unchecked(File::from(end))?,
        };
        Ok((terminal, other))
    }

    /// Reads output. Returns 0 when the command and its children have closed the terminal.
    pub(super) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.output.readable().await?;
            match self.output.try_read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => return Ok(0),
                outcome => return outcome,
            }
        }
    }

    /// Writes input.
    pub(super) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.input.writable().await?;
            match self.input.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => bytes = &bytes[outcome?..],
            }
        }
        Ok(())
    }

    /// Tells the command the size of the user's terminal.
    pub(super) fn resize(&self, columns: u16, rows: u16) -> io::Result<()> {
        let size = Winsize {
            ws_col: columns,
            ws_row: rows,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        Ok(tcsetwinsize(&self.input, size)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};

    #[tokio::test]
    async fn both_ends_are_connected() {
        let (terminal, other) = Terminal::open().unwrap();
        terminal.resize(80, 24).unwrap();
        let size = rustix::termios::tcgetwinsize(&other).unwrap();
        assert_eq!((size.ws_col, size.ws_row), (80, 24));
        let mut other = File::from(other);
        terminal.write_all(b"in\n").await.unwrap();
        let mut line = [0; 3];
        other.read_exact(&mut line).unwrap();
        assert_eq!(&line, b"in\n");
        other.write_all(b"out").unwrap();
        let mut output = Vec::new();
        while !output.ends_with(b"out") {
            let mut piece = [0; 100];
            let count = terminal.read(&mut piece).await.unwrap();
            output.extend_from_slice(&piece[..count]);
        }
        // The terminal echoes what is typed.
        assert_eq!(output, b"in\r\nout");
        drop(other);
        assert_eq!(terminal.read(&mut [0; 100]).await.unwrap(), 0);
    }
}
