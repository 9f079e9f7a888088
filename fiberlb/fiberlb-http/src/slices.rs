//! Vectored output for the next hop: slices of the input, interleaved with our own.

use std::{
    io::IoSlice,
    ops::{Deref, DerefMut},
};

use smallvec::SmallVec;

/// Pieces for which no memory is allocated. Most messages take one to four.
const INLINE: usize = 8;

/// The beginning of a message, for one vectored write. None of its pieces is empty.
///
/// It is a slice of [`IoSlice`]s. Where a write ended early, [`IoSlice::advance_slices`] moves on.
#[derive(Debug, Default)]
pub struct Slices<'a>(SmallVec<[IoSlice<'a>; INLINE]>);

impl<'a> Slices<'a> {
    /// Adds data behind the others, such as what has already arrived behind the head.
    pub fn push(&mut self, data: &'a [u8]) {
        if !data.is_empty() {
            self.0.push(IoSlice::new(data));
        }
    }
}

impl<'a> Deref for Slices<'a> {
    type Target = [IoSlice<'a>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Slices<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
