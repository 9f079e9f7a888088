//! The signal that stops the UDP workers, including those that sleep until the next query.

use std::{
    io::{self, PipeReader, PipeWriter, Write as _},
    os::fd::{AsFd as _, BorrowedFd},
    sync::atomic::{AtomicBool, Ordering},
};

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};

/// A flag for busy workers, and a pipe that becomes readable for idle ones.
#[derive(Debug)]
pub(crate) struct Stop {
    is_set: AtomicBool,
    reader: PipeReader,
    writer: PipeWriter,
}

impl Stop {
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        Ok(Self { is_set: AtomicBool::new(false), reader, writer })
    }

    pub(crate) fn set(&self) {
        if !self.is_set.swap(true, Ordering::SeqCst) {
            // The pipe is empty and its reader is open, so the write cannot fail.
            (&self.writer).write_all(&[0]).ok();
        }
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    /// Blocks until `socket` has a datagram or an error, or the signal is set. May return early.
    pub(super) fn wait_for_datagram(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let mut descriptors =
            [socket, self.reader.as_fd()].map(|source| PollFd::new(source, PollFlags::POLLIN));
        match poll(&mut descriptors, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{net::UdpSocket, thread};

    use super::*;

    #[test]
    fn wait_ends_on_a_datagram_and_on_the_signal() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let stop = Stop::new().unwrap();
        socket.send_to(b"query", socket.local_addr().unwrap()).unwrap();
        stop.wait_for_datagram(socket.as_fd()).unwrap();
        assert_eq!(socket.recv(&mut [0; 8]).unwrap(), 5);
        assert!(!stop.is_set());

        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    stop.wait_for_datagram(socket.as_fd()).unwrap();
                    assert!(stop.is_set());
                });
            }
            stop.set();
        });
    }
}
