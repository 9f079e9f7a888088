//! Relays one direction of a connection.
//!
//! What comes in small pieces is copied, which costs less than to hand over pages. Once as much comes as a buffer holds, the next goes by a
//! pipe, for as long as there is one. Either is only held while something is in it.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{io::AsyncWrite as _, net::TcpStream};

use super::pipes::{Pipe, Pipes};
use crate::proxy::{Failure, WorkerContext, buffer::Buffer};

/// What a connection sends at once that sends more: as much as a small buffer holds.
const FLOW_BYTES: usize = 16 << 10;
/// Bytes after which other connections of the worker have their turn.
const TURN_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Relay<'a> {
    pipes: &'a Pipes,
    buffer: Buffer,
    /// There is something in it.
    pipe: Option<Pipe>,
    /// The last piece was large.
    flows: bool,
    /// Nothing more comes.
    has_ended: bool,
    /// The other side knows.
    is_over: bool,
    /// Bytes that have come since they were counted.
    count: u64,
    /// Something has come or gone since then.
    has_moved: bool,
    of_sender: fn(io::Error) -> Failure,
    of_receiver: fn(io::Error) -> Failure,
}

impl<'a> Relay<'a> {
    /// A direction of which nothing has passed. The functions say what an error of either side means.
    pub(super) fn new(
        worker: &'a WorkerContext,
        of_sender: fn(io::Error) -> Failure,
        of_receiver: fn(io::Error) -> Failure,
    ) -> Self {
        Self {
            pipes: &worker.pipes,
            buffer: Buffer::new(&worker.buffers),
            pipe: None,
            flows: false,
            has_ended: false,
            is_over: false,
            count: 0,
            has_moved: false,
            of_sender,
            of_receiver,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// How much has come since the last call, and whether anything has moved: a slow receiver may take long for what has come before.
    pub(super) fn take_count(&mut self) -> (u64, bool) {
        (mem::take(&mut self.count), mem::take(&mut self.has_moved))
    }

    /// Passes on what comes from one side, and in the end that nothing more does. `is_last`: the other direction has ended.
    pub(super) fn poll(
        &mut self,
        from: &mut TcpStream,
        to: &mut TcpStream,
        is_last: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Failure>> {
        while !self.is_over {
            ready!(self.poll_pass(to, cx)).map_err(self.of_receiver)?;
            if self.has_ended {
                // What has ended both ways is closed next, which tells as much.
                if !is_last {
                    ready!(Pin::new(&mut *to).poll_shutdown(cx)).map_err(self.of_receiver)?;
                }
                self.is_over = true;
            } else if self.count > TURN_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            } else {
                ready!(self.poll_take(from, cx)).map_err(self.of_sender)?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Gives the other side what is there.
    fn poll_pass(&mut self, to: &mut TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(mut pipe) = self.pipe.take() {
            let before = pipe.bytes();
            let emptied = pipe.poll_empty(to, cx);
            self.has_moved |= pipe.bytes() < before;
            if emptied.is_pending() {
                self.pipe = Some(pipe);
            } else {
                self.pipes.put_back(pipe);
            }
            ready!(emptied)?;
        }
        while !self.buffer.is_empty() {
            let bytes = ready!(Pin::new(&mut *to).poll_write(cx, self.buffer.bytes()))?;
            self.buffer.consume(bytes);
            self.has_moved = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Waits for more.
    fn poll_take(&mut self, from: &mut TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let pipe = if self.flows { self.pipes.take() } else { None };
        let is_by_pipe = pipe.is_some();
        let bytes = match pipe {
            Some(mut pipe) => {
                self.buffer.rest();
                let filled = pipe.poll_fill(from, cx);
                if matches!(filled, Poll::Ready(Ok(1..))) {
                    self.pipe = Some(pipe);
                } else {
                    self.pipes.put_back(pipe);
                }
                ready!(filled)?
            }
            None => ready!(self.buffer.poll_fill(from, cx))?,
        };
        self.count += bytes as u64;
        self.has_moved = true;
        // For a pipe, urgent data is an end as well (`MSG_OOB`). What is behind it can be read.
        (self.flows, self.has_ended) = (bytes >= FLOW_BYTES, bytes == 0 && !is_by_pipe);
        Poll::Ready(Ok(()))
    }
}
