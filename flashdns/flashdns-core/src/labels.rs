//! A name parsed from a message, with the message offset of each label and the hash of each ancestor.
//!
//! The same type holds the query name and a CNAME target that was just written to the reply, so following a
//! CNAME needs no second representation. Depths count labels from the root: the root is at depth 0, the whole
//! name at [`Labels::depth`].

use crate::{
    hash::{self, Seed},
    name::{LABEL_BYTES_MAX, LABELS_MAX, NAME_BYTES_MAX},
};

/// Compression pointers can only reach offsets below this one (RFC 1035 §4.1.4).
pub(crate) const POINTER_END: usize = 0x4000;

/// A name read from a message.
pub(crate) struct Labels {
    /// Uncompressed wire form, lower case.
    wire: [u8; NAME_BYTES_MAX + 1],
    length: usize,
    depth: usize,
    /// Offset of each label in `wire`, from the leftmost label to the root.
    starts: [u8; LABELS_MAX + 1],
    /// Offset of each label in the message, from the leftmost label to the root.
    message_offsets: [u16; LABELS_MAX + 1],
    /// Hash of each ancestor, indexed by depth.
    hashes: [u32; LABELS_MAX + 1],
}

impl Default for Labels {
    fn default() -> Labels {
        Labels {
            wire: [0; NAME_BYTES_MAX + 1],
            length: 0,
            depth: 0,
            starts: [0; LABELS_MAX + 1],
            message_offsets: [0; LABELS_MAX + 1],
            hashes: [hash::ROOT; LABELS_MAX + 1],
        }
    }
}

impl Labels {
    /// Parses the possibly compressed name at `offset`. Returns `None` if it is malformed.
    pub(crate) fn from_message(message: &[u8], offset: usize) -> Option<Labels> {
        let mut name = Labels::default();
        name.read(message, offset, true)?;
        Some(name)
    }

    /// Parses the name at `offset` into `self` and returns its end offset, or `None` if it is malformed.
    ///
    /// Parsing is in place because the struct is large and most names use little of it. A compression pointer
    /// must point before everything read so far, which rules out loops.
    pub(crate) fn read(&mut self, message: &[u8], offset: usize, allow_pointers: bool) -> Option<usize> {
        self.length = 0;
        self.depth = 0;
        let end = self.read_labels(message, offset, allow_pointers)?;
        self.wire.get_mut(..self.length)?.make_ascii_lowercase();
        self.compute_hashes();
        Some(end)
    }

    fn read_labels(&mut self, message: &[u8], start: usize, allow_pointers: bool) -> Option<usize> {
        let mut offset = start;
        let mut earliest = start;
        let mut end = None;
        // Each iteration reads a label or follows a pointer that points further back than the previous one.
        for _ in 0..2 * (LABELS_MAX + 1) {
            let length = usize::from(*message.get(offset)?);
            if length > LABEL_BYTES_MAX {
                let target =
                    read_pointer(message, offset).filter(|&target| allow_pointers && target < earliest)?;
                end = end.or(Some(offset + 2));
                offset = target;
                earliest = target;
                continue;
            }
            self.push(message.get(offset..=offset + length)?, offset)?;
            offset += 1 + length;
            if length == 0 {
                return end.or(Some(offset));
            }
            self.depth += 1;
        }
        None
    }

    /// Appends a label with its length octet.
    fn push(&mut self, label: &[u8], offset: usize) -> Option<()> {
        let end = self.length + label.len();
        if end > NAME_BYTES_MAX {
            return None;
        }
        self.wire.get_mut(self.length..end)?.copy_from_slice(label);
        *self.starts.get_mut(self.depth)? = u8::try_from(self.length).ok()?;
        *self.message_offsets.get_mut(self.depth)? = u16::try_from(offset).ok()?;
        self.length = end;
        Some(())
    }

    fn compute_hashes(&mut self) {
        let seed = Seed::get();
        let mut hash = hash::ROOT;
        let mut end = self.length.saturating_sub(1);
        for depth in 1..=self.depth {
            let start = usize::from(self.starts[self.depth - depth]);
            hash = seed.extend(hash, self.wire.get(start + 1..end).unwrap_or_default());
            self.hashes[depth] = hash;
            end = start;
        }
    }

    /// Number of labels without the root.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// Length in uncompressed wire format.
    pub(crate) fn length(&self) -> usize {
        self.length
    }

    fn index(&self, depth: usize) -> usize {
        self.depth.saturating_sub(depth)
    }

    /// The ancestor at `depth`, in lowercase wire format.
    pub(crate) fn suffix(&self, depth: usize) -> &[u8] {
        let start = usize::from(self.starts[self.index(depth)]);
        self.wire.get(start..self.length).unwrap_or_default()
    }

    /// Hash of the ancestor at `depth`.
    pub(crate) fn hash_at(&self, depth: usize) -> u32 {
        self.hashes.get(depth).copied().unwrap_or(hash::ROOT)
    }

    /// Message offset of the ancestor at `depth`. It may be beyond the range of a compression pointer.
    pub(crate) fn offset_at(&self, depth: usize) -> u16 {
        self.message_offsets[self.index(depth)]
    }

    pub(crate) fn is_same_name(&self, other: &Labels) -> bool {
        self.hash_at(self.depth) == other.hash_at(other.depth)
            && self.suffix(self.depth) == other.suffix(other.depth)
    }

    /// Whether this is at or below the ancestor of `other` at `depth`.
    pub(crate) fn is_within(&self, other: &Labels, depth: usize) -> bool {
        self.depth >= depth
            && self.hash_at(depth) == other.hash_at(depth)
            && self.suffix(depth) == other.suffix(depth)
    }
}

fn read_pointer(message: &[u8], offset: usize) -> Option<usize> {
    let high = *message.get(offset)?;
    let low = *message.get(offset + 1)?;
    (high >= 0xc0).then_some(usize::from(high & 0x3f) << 8 | usize::from(low))
}
