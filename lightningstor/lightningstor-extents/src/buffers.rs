//! A pool of block buffers, which avoids the cost of the kernel zeroing new pages.
//!
//! A reused buffer holds stale data, so only the filled part may be exposed.
//!
//! Direct I/O needs whole pages that are 4 KiB-aligned in memory. Data in a buffer starts at the same page
//! offset as a record's body does after its header, so the pages can be written without a copy.

use std::{
    fmt,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;

use crate::{
    BLOCK_BYTES_MAX,
    record::{CHUNK_BYTES, PAGE_BYTES, head_bytes},
};

/// Most reads are 1 MiB rounded out to whole chunks, and large objects use full-size blocks.
const SIZE_CLASSES: [usize; 2] = [(1 << 20) + 2 * CHUNK_BYTES, BLOCK_BYTES_MAX];
/// Smaller buffers are allocated at their exact size, so that a little data does not pin a large buffer.
const POOLED_BYTES_MIN: usize = 256 << 10;
/// The limit on idle memory per size class. Further buffers are freed.
const SPARE_BYTES_MAX: usize = 20 << 20;

/// The process-wide pool.
pub(crate) static BUFFER_POOL: BufferPool = BufferPool::new();

/// Idle buffers, by size class. The mutexes are `std`'s, so that [`Buffer`] stays `UnwindSafe`.
pub(crate) struct BufferPool {
    free_lists: [Mutex<Vec<Vec<u8>>>; SIZE_CLASSES.len()],
    /// Whether each class was requested since the last call of `release_unused`.
    was_used: [AtomicBool; SIZE_CLASSES.len()],
}

/// A buffer that returns to the pool when dropped.
pub struct Buffer {
    /// A page longer than the buffer's size.
    memory: Vec<u8>,
    /// The offset of the data in `memory`.
    start: usize,
    bytes: usize,
    pool: &'static BufferPool,
}

/// Returns the index of the size class, or `None` if this size is not pooled.
fn size_class(bytes: usize) -> Option<usize> {
    SIZE_CLASSES.iter().position(|size| (POOLED_BYTES_MIN..=*size).contains(&bytes))
}

impl BufferPool {
    const fn new() -> Self {
        Self {
            free_lists: [const { Mutex::new(Vec::new()) }; SIZE_CLASSES.len()],
            was_used: [const { AtomicBool::new(false) }; SIZE_CLASSES.len()],
        }
    }

    /// Returns a buffer of length `bytes` with arbitrary contents.
    pub(crate) fn take(&'static self, bytes: usize) -> Buffer {
        let class = size_class(bytes);
        let spare = class.and_then(|class| {
            self.was_used[class].store(true, Ordering::Relaxed);
            self.free_list(class).pop()
        });
        let size = class.map_or(bytes, |class| SIZE_CLASSES[class]);
        let memory = spare.unwrap_or_else(|| vec![0; size + PAGE_BYTES]);
        // Callers that must detect the end of the data request one extra byte, which stays unused.
        let header_len = head_bytes(bytes.saturating_sub(1));
        let start = header_len.wrapping_sub(memory.as_ptr().addr()) % PAGE_BYTES;
        Buffer { memory, start, bytes, pool: self }
    }

    fn release_unused(&self) {
        for (class, was_used) in self.was_used.iter().enumerate() {
            if !was_used.swap(false, Ordering::Relaxed) {
                self.free_list(class).clear();
            }
        }
    }

    fn free_list(&self, class: usize) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.free_lists[class].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Buffer {
    /// Returns a buffer of length `bytes` with arbitrary contents. A large block that fills it, or all but
    /// its last byte, is written to disk without a copy.
    pub fn new(bytes: usize) -> Self {
        BUFFER_POOL.take(bytes)
    }

    /// Frees the pooled buffers of each size that was not requested since the previous call.
    pub fn release_unused() {
        BUFFER_POOL.release_unused();
    }

    /// The capacity, excluding the page reserved for alignment.
    fn capacity(&self) -> usize {
        self.memory.len() - PAGE_BYTES
    }

    /// Shortens the buffer to at most `bytes`.
    pub fn truncate(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes);
    }

    /// Converts the buffer to `Bytes`. It returns to the pool when the last slice is dropped. Data that now
    /// fits a smaller size class is copied to a smaller buffer.
    pub fn freeze(self) -> Bytes {
        if size_class(self.bytes) == size_class(self.capacity()) {
            return Bytes::from_owner(self);
        }
        let mut smaller = self.pool.take(self.bytes);
        smaller.as_mut().copy_from_slice(self.as_ref());
        Bytes::from_owner(smaller)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.bytes]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.bytes]
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(class) = SIZE_CLASSES.iter().position(|size| *size == self.capacity()) else { return };
        let mut spare = self.pool.free_list(class);
        if (spare.len() + 1) * SIZE_CLASSES[class] <= SPARE_BYTES_MAX {
            spare.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_reused_after_last_slice_is_dropped() {
        static POOL: BufferPool = BufferPool::new();
        for (class, (bytes, smaller_bytes)) in
            [(1 << 20, POOLED_BYTES_MIN), (BLOCK_BYTES_MAX, 3 << 20)].into_iter().enumerate()
        {
            let mut buffer = POOL.take(bytes);
            buffer.as_mut().fill(7);
            let address = buffer.memory.as_ptr();
            let whole = buffer.freeze();
            let part = whole.slice(10..20);
            drop(whole);
            assert_eq!(POOL.free_list(class).len(), 0);
            assert_eq!(part, [7_u8; 10][..]);
            drop(part);
            let reused = POOL.take(smaller_bytes);
            assert_eq!((reused.memory.as_ptr(), reused.as_ref().len()), (address, smaller_bytes));
        }
    }

    #[test]
    fn data_is_aligned_like_record_body_after_reuse() {
        static POOL: BufferPool = BufferPool::new();
        for bytes in [10, 10_000, 1 << 20, POOLED_BYTES_MIN, 700_000, BLOCK_BYTES_MAX, 2 << 20, 3_000_000] {
            for extra in [0, 1] {
                let mut buffer = POOL.take(bytes + extra);
                buffer.truncate(bytes);
                let page_offset = buffer.as_ref().as_ptr().addr() % PAGE_BYTES;
                assert_eq!(page_offset, head_bytes(bytes), "{bytes} bytes of {}", bytes + extra);
            }
        }
        assert!((0..SIZE_CLASSES.len()).all(|class| POOL.free_list(class).len() == 1));
    }

    #[test]
    fn idle_buffers_are_limited() {
        static POOL: BufferPool = BufferPool::new();
        for (class, size) in SIZE_CLASSES.into_iter().enumerate() {
            let buffers: Vec<_> = (0..30).map(|_| POOL.take(size)).collect();
            drop(buffers);
            assert_eq!(POOL.free_list(class).len(), SPARE_BYTES_MAX / size);
        }
    }

    #[test]
    fn unused_size_class_is_released() {
        static POOL: BufferPool = BufferPool::new();
        drop(SIZE_CLASSES.map(|size| POOL.take(size)));
        POOL.release_unused();
        drop(POOL.take(SIZE_CLASSES[0]));

        POOL.release_unused();

        assert_eq!([0, 1].map(|class| POOL.free_list(class).len()), [1, 0]);
    }

    #[test]
    fn small_and_huge_buffers_are_not_pooled() {
        static POOL: BufferPool = BufferPool::new();
        for bytes in [0, 1, POOLED_BYTES_MIN - 1, BLOCK_BYTES_MAX + 1] {
            let buffer = POOL.take(bytes);
            assert_eq!((buffer.capacity(), buffer.as_ref().len()), (bytes, bytes));
        }
        assert!((0..SIZE_CLASSES.len()).all(|class| POOL.free_list(class).is_empty()));
    }

    #[test]
    fn freeze_releases_oversized_buffer() {
        static POOL: BufferPool = BufferPool::new();
        for (class, (bytes, length)) in
            [(1 << 20, POOLED_BYTES_MIN - 1), (BLOCK_BYTES_MAX, 1 << 20)].into_iter().enumerate()
        {
            let mut buffer = POOL.take(bytes);
            buffer.as_mut().fill(7);
            buffer.truncate(length);
            let frozen = buffer.freeze();
            assert_eq!(POOL.free_list(class).len(), 1);
            assert!(frozen == vec![7_u8; length]);
        }
    }

    #[test]
    fn truncated_bytes_are_never_exposed() {
        let mut buffer = Buffer::new(POOLED_BYTES_MIN);
        buffer.as_mut().fill(1);
        buffer.truncate(3);
        buffer.truncate(9);
        assert_eq!(buffer.freeze(), [1_u8; 3][..]);
    }
}
