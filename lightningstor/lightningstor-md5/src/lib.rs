//! Multi-buffer MD5: hashes many streams in parallel.
//!
//! S3 clients compare an object's ETag with the MD5 of the data they sent, so every upload needs one. Each
//! MD5 step depends on the previous one, so a single stream leaves most of a core idle. [`update`] hashes up
//! to [`LANES`] streams in SIMD registers, at little more than the cost of one.
//!
//! MD5 is not secure against attackers. Integrity guarantees rely on other hashes.
//!
//! ```
//! use lightningstor_md5::{Md5, Piece, update};
//!
//! let mut cat = Md5::default();
//! let mut dog = Md5::default();
//! update(&mut [Piece { of: &mut cat, data: b"meow" }, Piece { of: &mut dog, data: b"wo" }]);
//! update(&mut [Piece { of: &mut dog, data: b"of" }]);
//! assert_eq!(cat.finish()[..4], [0x4a, 0x4b, 0xe4, 0x0c]);
//! assert_eq!(dog.finish()[..4], [0x8f, 0xdb, 0x60, 0x80]);
//! ```

mod compress;
mod lanes;
#[cfg(target_arch = "x86_64")]
mod x86;

pub use lanes::{LANES, Piece, update};

/// The MD5 block size.
const BLOCK_BYTES: usize = 64;

/// The size of the length field that ends the padding (RFC 1321 §3.2).
const LENGTH_BYTES: usize = 8;

/// The hash state of one stream.
#[derive(Clone, Debug)]
pub struct Md5 {
    state: [u32; 4],
    bytes: u64,
    /// The incomplete last block.
    tail: [u8; BLOCK_BYTES],
    tail_len: usize,
}

impl Default for Md5 {
    /// The initial state (RFC 1321 §3.3).
    fn default() -> Self {
        let state = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];
        Self { state, bytes: 0, tail: [0; BLOCK_BYTES], tail_len: 0 }
    }
}

impl Md5 {
    /// Pads the stream and returns its digest.
    pub fn finish(mut self) -> [u8; 16] {
        let length = self.bytes.wrapping_mul(8).to_le_bytes();
        let zeros = (2 * BLOCK_BYTES - 1 - LENGTH_BYTES - self.tail_len) % BLOCK_BYTES;
        let mut padding = [0; 2 * BLOCK_BYTES];
        padding[0] = 0x80;
        padding[1 + zeros..][..LENGTH_BYTES].copy_from_slice(&length);
        update(&mut [Piece { of: &mut self, data: &padding[..1 + zeros + LENGTH_BYTES] }]);
        let mut hash = [0; 16];
        for (bytes, word) in hash.as_chunks_mut::<4>().0.iter_mut().zip(self.state) {
            *bytes = word.to_le_bytes();
        }
        hash
    }

    /// Completes and hashes the buffered block, buffers the new tail, and returns the whole blocks in between
    /// for the caller to hash.
    fn split_blocks<'a>(&mut self, data: &'a [u8]) -> &'a [[u8; BLOCK_BYTES]] {
        self.bytes = self.bytes.wrapping_add(data.len() as u64);
        let missing = if self.tail_len > 0 { BLOCK_BYTES - self.tail_len } else { 0 };
        let (head, data) = data.split_at(data.len().min(missing));
        self.append_to_tail(head);
        if self.tail_len == BLOCK_BYTES {
            compress::scalar(&mut self.state, &self.tail);
            self.tail_len = 0;
        }
        let (blocks, rest) = data.as_chunks();
        self.append_to_tail(rest);
        blocks
    }

    fn append_to_tail(&mut self, data: &[u8]) {
        self.tail[self.tail_len..][..data.len()].copy_from_slice(data);
        self.tail_len += data.len();
    }
}
