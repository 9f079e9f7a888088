//! Memory for what has arrived and was not passed on yet.
//!
//! A connection has memory only while something is in it. So one that is idle costs next to nothing, and a worker with many of them goes on
//! with the few buffers that are still in its core's cache.

use std::{
    cell::{Cell, RefCell},
    io, mem,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use fiberlb_http::{HEAD_BYTES_MAX, TRAILERS_BYTES_MAX};
use tokio::io::{AsyncRead, ReadBuf};

/// What nearly every message fits into, or what has arrived of it at once.
const SMALL_BYTES: usize = 16 << 10;
/// Room for the longest head and a line break in front of it.
const LARGE_BYTES: usize = HEAD_BYTES_MAX + TRAILERS_BYTES_MAX;
/// Large buffers that a worker uses at once. Who finds none for a head is refused.
const LARGE_MAX: usize = 128;
/// Of these, as many may be used for speed alone. Downloads by slow clients must not be in the way of heads.
const LARGE_FAST_MAX: usize = 64;
/// Buffers that are kept for the next who needs one.
const SMALL_KEPT_MAX: usize = 256;
const LARGE_KEPT_MAX: usize = 32;

/// The buffers of one worker that are not in use.
#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    small: RefCell<Vec<Box<[u8]>>>,
    large: RefCell<Vec<Box<[u8]>>>,
    large_in_use: Cell<usize>,
}

/// What has arrived at one end of a connection, in the order of its arrival.
#[derive(Debug)]
pub(crate) struct Buffer {
    pool: Rc<BufferPool>,
    /// Empty while nothing is in it.
    memory: Box<[u8]>,
    start: usize,
    end: usize,
    /// The last read took all the room that there was, so there is more to come.
    is_in_flow: bool,
}

impl BufferPool {
    fn small(&self) -> Box<[u8]> {
        self.small.borrow_mut().pop().unwrap_or_else(|| vec![0; SMALL_BYTES].into_boxed_slice())
    }

    /// One more, if fewer than `max` are in use.
    fn large(&self, max: usize) -> Option<Box<[u8]>> {
        let in_use = self.large_in_use.get();
        if in_use >= max {
            return None;
        }
        self.large_in_use.set(in_use + 1);
        let kept = self.large.borrow_mut().pop();
        Some(kept.unwrap_or_else(|| vec![0; LARGE_BYTES].into_boxed_slice()))
    }

    fn put_back(&self, memory: Box<[u8]>) {
        let (kept, kept_max) = match memory.len() {
            0 => return,
            SMALL_BYTES => (&self.small, SMALL_KEPT_MAX),
            _ => {
                self.large_in_use.set(self.large_in_use.get() - 1);
                (&self.large, LARGE_KEPT_MAX)
            }
        };
        let mut kept = kept.borrow_mut();
        if kept.len() < kept_max {
            kept.push(memory);
        }
    }
}

impl Buffer {
    pub(crate) fn new(pool: &Rc<BufferPool>) -> Self {
        Self { pool: Rc::clone(pool), memory: Box::default(), start: 0, end: 0, is_in_flow: false }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.memory[self.start..self.end]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Whether more can only arrive if something is taken out first, or the buffer grows.
    pub(crate) fn is_full(&self) -> bool {
        self.start == 0 && self.end == self.memory.len() && self.end > 0
    }

    /// Takes out what came first.
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.start = (self.start + bytes).min(self.end);
    }

    /// Takes out everything.
    pub(crate) fn clear(&mut self) {
        self.start = self.end;
    }

    /// Gives the memory back, if nothing is in it.
    pub(crate) fn rest(&mut self) {
        if self.is_empty() {
            (self.start, self.end) = (0, 0);
            self.pool.put_back(mem::take(&mut self.memory));
        }
    }

    /// Reads what has come, and waits for it without any memory if there is nothing else; 0: nothing will come any more.
    ///
    /// # Errors
    /// Also [`io::ErrorKind::OutOfMemory`], if a head is larger than most and too many others are.
    pub(crate) fn poll_fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if !self.make_room() {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        let mut room = ReadBuf::new(&mut self.memory[self.end..]);
        let read = Pin::new(stream).poll_read(cx, &mut room);
        let (bytes, left) = (room.filled().len(), room.remaining());
        if read.is_pending() {
            self.rest();
        }
        ready!(read)?;
        self.end += bytes;
        self.is_in_flow = left == 0;
        Poll::Ready(Ok(bytes))
    }

    /// Makes room behind what has arrived; false if there is none to be had.
    fn make_room(&mut self) -> bool {
        if self.is_empty() {
            (self.start, self.end) = (0, 0);
            if self.memory.is_empty() || (self.is_in_flow && self.memory.len() == SMALL_BYTES) {
                self.pool.put_back(mem::take(&mut self.memory));
                let large = if self.is_in_flow { self.pool.large(LARGE_FAST_MAX) } else { None };
                self.memory = large.unwrap_or_else(|| self.pool.small());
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
        (self.start, self.end) = (0, self.end - self.start);
        true
    }

    fn grow(&mut self) -> bool {
        let large = if self.memory.len() == SMALL_BYTES { self.pool.large(LARGE_MAX) } else { None };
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

    /// Takes something in as if it had arrived.
    fn put(buffer: &mut Buffer, bytes: &[u8]) {
        for part in bytes.chunks(1_000) {
            assert!(buffer.make_room());
            let room = part.len().min(buffer.memory.len() - buffer.end);
            buffer.memory[buffer.end..buffer.end + room].copy_from_slice(&part[..room]);
            buffer.end += room;
            if room < part.len() {
                put(buffer, &part[room..]);
            }
        }
    }

    #[test]
    fn buffer_keeps_the_order_while_it_moves_and_grows() {
        let pool = Rc::new(BufferPool::default());
        let mut buffer = Buffer::new(&pool);
        let data: Vec<u8> = (0..60_000_u32).map(|number| (number % 251) as u8).collect();
        put(&mut buffer, &data[..15_000]);
        buffer.consume(14_000);
        put(&mut buffer, &data[15_000..16_500]);
        assert_eq!((buffer.bytes(), buffer.memory.len()), (&data[14_000..16_500], SMALL_BYTES));
        put(&mut buffer, &data[16_500..]);
        assert_eq!((buffer.bytes(), buffer.memory.len()), (&data[14_000..], LARGE_BYTES));
        buffer.rest();
        assert_eq!(buffer.bytes().len(), 46_000, "what is in use stays");
        buffer.consume(46_000);
        buffer.rest();
        assert!(buffer.memory.is_empty());
        assert_eq!((pool.small.borrow().len(), pool.large.borrow().len()), (1, 1));
    }

    #[test]
    fn large_buffers_are_few_and_come_back() {
        let pool = Rc::new(BufferPool::default());
        let fill = |buffer: &mut Buffer| put(buffer, &[1; SMALL_BYTES]);
        let mut buffers: Vec<Buffer> = (0..=LARGE_MAX).map(|_| Buffer::new(&pool)).collect();
        buffers.iter_mut().for_each(fill);
        assert!(buffers[..LARGE_MAX].iter_mut().all(Buffer::make_room));
        assert!(!buffers[LARGE_MAX].make_room());
        drop(buffers.remove(0));
        assert!(buffers[LARGE_MAX - 1].make_room());
        drop(buffers);
        assert_eq!((pool.large_in_use.get(), pool.large.borrow().len()), (0, LARGE_KEPT_MAX));
    }

    #[test]
    fn downloads_leave_large_buffers_for_heads() {
        let pool = Rc::new(BufferPool::default());
        let mut downloads: Vec<Buffer> = (0..LARGE_MAX * 2).map(|_| Buffer::new(&pool)).collect();
        for download in &mut downloads {
            download.is_in_flow = true;
            assert!(download.make_room(), "it goes on with a small one");
        }
        let mut head = Buffer::new(&pool);
        put(&mut head, &[1; SMALL_BYTES + 1]);
        assert_eq!((head.bytes().len(), head.memory.len()), (SMALL_BYTES + 1, LARGE_BYTES));
    }
}
