//! Pooled buffers for data that has been received but not yet forwarded.
//!
//! A connection holds a buffer only while it has pending data. Idle connections therefore cost almost
//! nothing, and a worker reuses a few buffers that stay in the CPU cache.

use std::{
    cell::{Cell, RefCell},
    io, mem,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use fiberlb_http::{HEAD_BYTES_MAX, TRAILERS_BYTES_MAX};
use tokio::io::{AsyncRead, ReadBuf};

/// Large enough for almost every message, or for one read of it.
const SMALL_BYTES: usize = 16 << 10;
/// Large enough for the longest head and a preceding line break.
const LARGE_BYTES: usize = HEAD_BYTES_MAX + TRAILERS_BYTES_MAX;
/// The maximum number of large buffers in use per worker. Beyond it, messages with large heads are rejected.
const LARGE_MAX: usize = 128;
/// How many large buffers bulk transfers may use, so that slow downloads leave some for large heads.
const LARGE_BULK_MAX: usize = 64;
/// The maximum number of free buffers kept for reuse.
const SMALL_FREE_MAX: usize = 256;
const LARGE_FREE_MAX: usize = 32;

/// A worker's free buffers.
#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    small: RefCell<Vec<Box<[u8]>>>,
    large: RefCell<Vec<Box<[u8]>>>,
    large_in_use: Cell<usize>,
}

/// A connection's receive buffer.
#[derive(Debug)]
pub(crate) struct Buffer {
    pool: Rc<BufferPool>,
    /// Not allocated while the connection is idle.
    memory: Box<[u8]>,
    start: usize,
    end: usize,
    /// The last read filled the buffer, so more data is likely to follow.
    is_streaming: bool,
}

impl BufferPool {
    fn take_small(&self) -> Box<[u8]> {
        self.small.borrow_mut().pop().unwrap_or_else(|| vec![0; SMALL_BYTES].into_boxed_slice())
    }

    /// Returns a large buffer if fewer than `max` are in use.
    fn take_large(&self, max: usize) -> Option<Box<[u8]>> {
        let in_use = self.large_in_use.get();
        if in_use >= max {
            return None;
        }
        self.large_in_use.set(in_use + 1);
        let reused = self.large.borrow_mut().pop();
        Some(reused.unwrap_or_else(|| vec![0; LARGE_BYTES].into_boxed_slice()))
    }

    fn put_back(&self, memory: Box<[u8]>) {
        let (free_list, free_max) = match memory.len() {
            0 => return,
            SMALL_BYTES => (&self.small, SMALL_FREE_MAX),
            _ => {
                self.large_in_use.set(self.large_in_use.get() - 1);
                (&self.large, LARGE_FREE_MAX)
            }
        };
        let mut free_list = free_list.borrow_mut();
        if free_list.len() < free_max {
            free_list.push(memory);
        }
    }
}

impl Buffer {
    pub(crate) fn new(pool: &Rc<BufferPool>) -> Self {
        Self { pool: Rc::clone(pool), memory: Box::default(), start: 0, end: 0, is_streaming: false }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.memory[self.start..self.end]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Whether the buffer must be consumed or grown before the next read.
    pub(crate) fn is_full(&self) -> bool {
        self.start == 0 && self.end == self.memory.len() && self.end > 0
    }

    /// Discards bytes from the front.
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.start = (self.start + bytes).min(self.end);
    }

    pub(crate) fn clear(&mut self) {
        self.start = self.end;
    }

    /// Returns the memory to the pool if the buffer is empty.
    pub(crate) fn release_if_empty(&mut self) {
        if self.is_empty() {
            self.start = 0;
            self.end = 0;
            self.pool.put_back(mem::take(&mut self.memory));
        }
    }

    /// Reads from `stream` and returns the number of bytes, or 0 at EOF. An empty buffer releases its memory
    /// while the read is pending.
    ///
    /// Fails with [`io::ErrorKind::OutOfMemory`] if a head needs a large buffer and none is available.
    pub(crate) fn poll_fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if !self.reserve() {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        let mut unfilled = ReadBuf::new(&mut self.memory[self.end..]);
        let read = Pin::new(stream).poll_read(cx, &mut unfilled);
        let bytes = unfilled.filled().len();
        let remaining = unfilled.remaining();
        if read.is_pending() {
            self.release_if_empty();
        }
        ready!(read)?;
        self.end += bytes;
        self.is_streaming = remaining == 0;
        Poll::Ready(Ok(bytes))
    }

    /// Ensures that there is free space after the buffered data. Returns false if the buffer cannot grow.
    fn reserve(&mut self) -> bool {
        if self.is_empty() {
            self.start = 0;
            self.end = 0;
            if self.memory.is_empty() || (self.is_streaming && self.memory.len() == SMALL_BYTES) {
                self.pool.put_back(mem::take(&mut self.memory));
                let large = if self.is_streaming { self.pool.take_large(LARGE_BULK_MAX) } else { None };
                self.memory = large.unwrap_or_else(|| self.pool.take_small());
            }
            return true;
        }
        if self.end < self.memory.len() {
            return true;
        }
        if self.start == 0 {
            return self.grow();
        }
        self.memory.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        true
    }

    fn grow(&mut self) -> bool {
        let large = if self.memory.len() == SMALL_BYTES { self.pool.take_large(LARGE_MAX) } else { None };
        let Some(mut large) = large else { return false };
        large[..self.end].copy_from_slice(&self.memory[..self.end]);
        self.pool.put_back(mem::replace(&mut self.memory, large));
        true
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool.put_back(mem::take(&mut self.memory));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends bytes as if they had been read from a socket.
    fn put(buffer: &mut Buffer, bytes: &[u8]) {
        for part in bytes.chunks(1_000) {
            assert!(buffer.reserve());
            let len = part.len().min(buffer.memory.len() - buffer.end);
            buffer.memory[buffer.end..buffer.end + len].copy_from_slice(&part[..len]);
            buffer.end += len;
            if len < part.len() {
                put(buffer, &part[len..]);
            }
        }
    }

    #[test]
    fn compaction_and_growth_preserve_data() {
        let pool = Rc::new(BufferPool::default());
        let mut buffer = Buffer::new(&pool);
        let data: Vec<u8> = (0..60_000_u32).map(|number| (number % 251) as u8).collect();
        put(&mut buffer, &data[..15_000]);
        buffer.consume(14_000);
        put(&mut buffer, &data[15_000..16_500]);
        assert_eq!((buffer.bytes(), buffer.memory.len()), (&data[14_000..16_500], SMALL_BYTES));
        put(&mut buffer, &data[16_500..]);
        assert_eq!((buffer.bytes(), buffer.memory.len()), (&data[14_000..], LARGE_BYTES));
        buffer.release_if_empty();
        assert_eq!(buffer.bytes().len(), 46_000, "a non-empty buffer is not released");
        buffer.consume(46_000);
        buffer.release_if_empty();
        assert!(buffer.memory.is_empty());
        assert_eq!((pool.small.borrow().len(), pool.large.borrow().len()), (1, 1));
    }

    #[test]
    fn large_buffers_are_limited_and_reused() {
        let pool = Rc::new(BufferPool::default());
        let fill = |buffer: &mut Buffer| put(buffer, &[1; SMALL_BYTES]);
        let mut buffers: Vec<Buffer> = (0..=LARGE_MAX).map(|_| Buffer::new(&pool)).collect();
        buffers.iter_mut().for_each(fill);
        assert!(buffers[..LARGE_MAX].iter_mut().all(Buffer::reserve));
        assert!(!buffers[LARGE_MAX].reserve());
        drop(buffers.remove(0));
        assert!(buffers[LARGE_MAX - 1].reserve());
        drop(buffers);
        assert_eq!((pool.large_in_use.get(), pool.large.borrow().len()), (0, LARGE_FREE_MAX));
    }

    #[test]
    fn downloads_leave_large_buffers_for_heads() {
        let pool = Rc::new(BufferPool::default());
        let mut downloads: Vec<Buffer> = (0..LARGE_MAX * 2).map(|_| Buffer::new(&pool)).collect();
        for download in &mut downloads {
            download.is_streaming = true;
            assert!(download.reserve(), "a download falls back to a small buffer");
        }
        let mut head = Buffer::new(&pool);
        put(&mut head, &[1; SMALL_BYTES + 1]);
        assert_eq!((head.bytes().len(), head.memory.len()), (SMALL_BYTES + 1, LARGE_BYTES));
    }
}
