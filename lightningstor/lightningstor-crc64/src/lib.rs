//! CRC-64/NVME, the checksum that protects all stored and retrieved data.
//!
//! `crc-fast` folds 16 bytes at a time, or 64 with AVX-512. AMD Zen 3 lacks AVX-512 but can fold 32, which
//! halves the time. This crate does that on such CPUs and otherwise delegates to `crc-fast`, with identical
//! results. A CRC detects corruption, not tampering.
//!
//! ```
//! use lightningstor_crc64::{Crc64, checksum};
//!
//! let mut crc = Crc64::default();
//! crc.update(b"1234");
//! crc.update(b"56789");
//! assert_eq!(crc.finish(), checksum(b"123456789"));
//! ```

#[cfg(target_arch = "x86_64")]
mod x86;

use crc_fast::{CrcAlgorithm, Digest};

/// Computes the checksum of a byte slice.
pub fn checksum(data: &[u8]) -> u64 {
    let mut crc = Crc64::default();
    crc.update(data);
    crc.finish()
}

/// Computes a checksum incrementally.
#[derive(Clone, Debug)]
pub struct Crc64 {
    /// The remainder of the polynomial division so far.
    remainder: u64,
}

impl Default for Crc64 {
    fn default() -> Self {
        Self { remainder: u64::MAX }
    }
}

impl Crc64 {
    /// Adds data to the checksum.
    pub fn update(&mut self, data: &[u8]) {
        #[cfg(target_arch = "x86_64")]
        if let Some((folded_block, rest)) = x86::fold(self.remainder, data) {
            self.remainder = 0;
            self.divide(&folded_block);
            return self.divide(rest);
        }
        self.divide(data);
    }

    /// Returns the checksum of all data added.
    pub fn finish(self) -> u64 {
        !self.remainder
    }

    fn divide(&mut self, data: &[u8]) {
        let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, self.remainder);
        digest.update(data);
        self.remainder = digest.get_state();
    }
}
