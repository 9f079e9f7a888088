//! Relays one direction of a connection.
//!
//! Small reads are copied, which is cheaper than splicing. After a read that fills a buffer, the next one is
//! spliced if a pipe is available. Buffers and pipes are held only while they contain data.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{io::AsyncWrite as _, net::TcpStream};

use super::pipes::{Pipe, PipePool};
use crate::proxy::{Failure, WorkerContext, buffer::Buffer};

/// A read of this size, that of a small buffer, indicates a bulk transfer.
const BULK_BYTES_MIN: usize = 16 << 10;
/// The number of bytes after which the relay yields to the worker's other tasks.
const YIELD_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Relay<'a> {
    pipes: &'a PipePool,
    buffer: Buffer,
    /// Held only while it contains data.
    pipe: Option<Pipe>,
    /// The last read was large.
    is_bulk: bool,
    /// The sender has closed its side.
    is_eof: bool,
    /// All data and the EOF have been forwarded.
    is_done: bool,
    /// Bytes received since the last [`take_progress`](Self::take_progress).
    received_bytes: u64,
    /// Data was read or written in the same period.
    has_progressed: bool,
    map_read_error: fn(io::Error) -> Failure,
    map_write_error: fn(io::Error) -> Failure,
}

impl<'a> Relay<'a> {
    /// Creates a relay. The two functions attribute read and write errors to the client or the member.
    pub(super) fn new(
        worker: &'a WorkerContext,
        map_read_error: fn(io::Error) -> Failure,
        map_write_error: fn(io::Error) -> Failure,
    ) -> Self {
        Self {
            pipes: &worker.pipes,
            buffer: Buffer::new(&worker.buffers),
            pipe: None,
            is_bulk: false,
            is_eof: false,
            is_done: false,
            received_bytes: 0,
            has_progressed: false,
            map_read_error,
            map_write_error,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the bytes received since the last call, and whether there was any progress. Writing earlier
    /// data to a slow receiver also counts as progress.
    pub(super) fn take_progress(&mut self) -> (u64, bool) {
        (mem::take(&mut self.received_bytes), mem::take(&mut self.has_progressed))
    }

    /// Forwards data and finally the EOF. `is_last` means that the other direction is already done.
    pub(super) fn poll(
        &mut self,
        from: &mut TcpStream,
        to: &mut TcpStream,
        is_last: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Failure>> {
        while !self.is_done {
            ready!(self.poll_drain(to, cx)).map_err(self.map_write_error)?;
            if self.is_eof {
                // If both directions are done, the socket is about to be closed, which also sends the FIN.
                if !is_last {
                    ready!(Pin::new(&mut *to).poll_shutdown(cx)).map_err(self.map_write_error)?;
                }
                self.is_done = true;
            } else if self.received_bytes > YIELD_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            } else {
                ready!(self.poll_fill(from, cx)).map_err(self.map_read_error)?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the contents of the pipe and the buffer.
    fn poll_drain(&mut self, to: &mut TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(mut pipe) = self.pipe.take() {
            let bytes_before = pipe.bytes();
            let drain_poll = pipe.poll_drain(to, cx);
            self.has_progressed |= pipe.bytes() < bytes_before;
            if drain_poll.is_pending() {
                self.pipe = Some(pipe);
            } else {
                self.pipes.put_back(pipe);
            }
            ready!(drain_poll)?;
        }
        while !self.buffer.is_empty() {
            let bytes = ready!(Pin::new(&mut *to).poll_write(cx, self.buffer.bytes()))?;
            self.buffer.consume(bytes);
            self.has_progressed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads more data into a pipe or the buffer.
    fn poll_fill(&mut self, from: &mut TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let pipe = if self.is_bulk { self.pipes.take() } else { None };
        let is_spliced = pipe.is_some();
        let bytes = match pipe {
            Some(mut pipe) => {
                self.buffer.release_if_empty();
                let fill_poll = pipe.poll_fill(from, cx);
                if matches!(fill_poll, Poll::Ready(Ok(1..))) {
                    self.pipe = Some(pipe);
                } else {
                    self.pipes.put_back(pipe);
                }
                ready!(fill_poll)?
            }
            None => ready!(self.buffer.poll_fill(from, cx))?,
        };
        self.received_bytes += bytes as u64;
        self.has_progressed = true;
        // `splice` also returns 0 at urgent data (`MSG_OOB`), so only a plain read can confirm EOF.
        self.is_bulk = bytes >= BULK_BYTES_MIN;
        self.is_eof = bytes == 0 && !is_spliced;
        Poll::Ready(Ok(()))
    }
}
