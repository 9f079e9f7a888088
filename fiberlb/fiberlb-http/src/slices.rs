//! Vectored output for the next hop: slices of the input, interleaved with our own.

use std::{
    io::IoSlice,
    ops::{Deref, DerefMut},
};

use smallvec::SmallVec;

/// The number of slices that are stored without allocating. Most messages need one to four.
const INLINE: usize = 8;

/// The start of a message, for one vectored write. No slice is empty.
///
/// Dereferences to a slice of [`IoSlice`]s. After a partial write, continue with [`IoSlice::advance_slices`].
#[derive(Debug, Default)]
pub struct Slices<'a>(SmallVec<IoSlice<'a>, INLINE>);

impl<'a> Slices<'a> {
    /// Appends a slice, such as the body bytes that arrived with the head.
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
