//! Kernel pipes for zero-copy transfers between sockets (`splice(2)`).
//!
//! The kernel accounts pipe pages per user. Beyond `fs.pipe-user-pages-soft`, new pipes get minimal capacity,
//! including those of other programs. The process therefore limits its number of pipes, and falls back to
//! copying when none is available.

use std::{
    cell::RefCell,
    fs, io,
    os::fd::OwnedFd,
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use nix::{
    fcntl::{OFlag, SpliceFFlags, splice},
    unistd::pipe2,
};
use photon_runtime::open_files;
use tokio::{io::Interest, net::TcpStream};

/// The capacity of a new pipe.
const PIPE_PAGES: u64 = 16;
/// Linux's default for `fs.pipe-user-pages-soft`, used if the sysctl cannot be read.
const DEFAULT_USER_PAGES: u64 = 16_384;
/// The length requested per `splice`. It exceeds a pipe's nominal size, because one slot can refer to much
/// more than a page.
const SPLICE_BYTES: usize = 1 << 20;
/// The maximum number of free pipes that a worker keeps for reuse.
const FREE_PIPES_MAX: usize = 32;

/// The number of pipes that the process may still open.
static PIPES_AVAILABLE: LazyLock<AtomicU32> = LazyLock::new(|| {
    let pages = fs::read_to_string("/proc/sys/fs/pipe-user-pages-soft");
    let pages = pages.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(DEFAULT_USER_PAGES);
    AtomicU32::new(pipes_max(pages, open_files::limit()))
});

/// The number of pipes that fit in half of the user's page limit (0 is unlimited) and a sixteenth of the
/// process's file descriptor limit.
fn pipes_max(pages: u64, files: u64) -> u32 {
    let by_pages = if pages == 0 { u64::MAX } else { pages / 2 / PIPE_PAGES };
    u32::try_from(by_pages.min(files / 32)).unwrap_or(u32::MAX)
}

/// A worker's free pipes.
#[derive(Debug, Default)]
pub(in crate::proxy) struct PipePool(RefCell<Vec<Pipe>>);

#[derive(Debug)]
pub(super) struct Pipe {
    write_end: OwnedFd,
    read_end: OwnedFd,
    bytes: usize,
}

impl PipePool {
    /// Returns an empty pipe, or `None` if no more can be opened.
    pub(super) fn take(&self) -> Option<Pipe> {
        self.0.borrow_mut().pop().or_else(Pipe::open)
    }

    pub(super) fn put_back(&self, pipe: Pipe) {
        let mut free = self.0.borrow_mut();
        if pipe.bytes == 0 && free.len() < FREE_PIPES_MAX {
            free.push(pipe);
        }
    }

    /// Closes all free pipes.
    pub(in crate::proxy) fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

impl Pipe {
    fn open() -> Option<Self> {
        PIPES_AVAILABLE.try_update(Relaxed, Relaxed, |available| available.checked_sub(1)).ok()?;
        match pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK) {
            Ok((read_end, write_end)) => Some(Self { write_end, read_end, bytes: 0 }),
            Err(error) => {
                PIPES_AVAILABLE.fetch_add(1, Relaxed);
                tracing::debug!(%error, "could not create a pipe; falling back to copying");
                None
            }
        }
    }

    /// The number of bytes in the pipe.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Splices from a socket into the pipe, returning 0 at EOF. The pipe must be empty, because a full pipe
    /// gives the same `WouldBlock` as a socket without data.
    pub(super) fn poll_fill(&mut self, from: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        loop {
            ready!(from.poll_read_ready(cx))?;
            let result = from.try_io(Interest::READABLE, || {
                Ok(splice(from, None, &self.write_end, None, SPLICE_BYTES, SpliceFFlags::SPLICE_F_NONBLOCK)?)
            });
            match result {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => {
                    self.bytes += *result.as_ref().unwrap_or(&0);
                    return Poll::Ready(result);
                }
            }
        }
    }

    /// Splices the pipe's whole contents to a socket.
    pub(super) fn poll_drain(&mut self, to: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.bytes > 0 {
            ready!(to.poll_write_ready(cx))?;
            let result = to.try_io(Interest::WRITABLE, || {
                Ok(splice(&self.read_end, None, to, None, self.bytes, SpliceFFlags::SPLICE_F_NONBLOCK)?)
            });
            match result {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => self.bytes -= result?.min(self.bytes),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        PIPES_AVAILABLE.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipe_limit_follows_page_and_file_limits() {
        assert_eq!(pipes_max(16_384, 1 << 20), 512);
        assert_eq!(pipes_max(16_384, 1_024), 32);
        assert_eq!(pipes_max(0, 1 << 20), 32_768);
        assert_eq!(pipes_max(16, 1 << 20), 0);
    }
}
