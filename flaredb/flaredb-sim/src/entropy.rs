//! Derives the randomness of libraries from the seed: hash map keys, election timeouts and task wake order.
//!
//! All of these ultimately call `getrandom`, which this binary overrides. A seeded thread gets bytes from its
//! seeded generator; other threads get them from the kernel.

use std::cell::RefCell;

use crate::rng::SeededRng;

thread_local! {
    static THREAD_RNG: RefCell<Option<SeededRng>> = const { RefCell::new(None) };
}

/// Derives all further randomness of this thread from `seed`.
pub(crate) fn seed(seed: u64) {
    THREAD_RNG.with(|slot| *slot.borrow_mut() = Some(SeededRng::new(seed)));
}

/// Fills `bytes` from this thread's generator. Returns false if the thread is not seeded.
fn fill(bytes: &mut [u8]) -> bool {
    let result = THREAD_RNG.try_with(|slot| {
        let mut slot = slot.try_borrow_mut().ok()?;
        let rng = slot.as_mut()?;
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&rng.next().to_le_bytes()[..chunk.len()]);
        }
        Some(())
    });
    matches!(result, Ok(Some(())))
}

/// Overrides libc's `getrandom`.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes, as for libc's function.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees that `buffer` is valid for `length` bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    if fill(bytes) {
        return isize::try_from(length).unwrap_or(isize::MAX);
    }
    // SAFETY: the arguments are those of the system call, and the buffer is valid as above.
    let result = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
    isize::try_from(result).unwrap_or(-1)
}
