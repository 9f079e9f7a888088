//! A record set precompiled to wire format: built once and copied into every reply.
//!
//! The bytes are complete records whose owner is a compression pointer to the question. Names in the RDATA
//! are compressed at build time, against the owner's ancestors and earlier names of the same set. The values
//! of these pointers depend on the reply, so each is listed as a [`Fixup`] and patched during the copy. Only
//! byte-for-byte matches are compressed, which preserves case.
//!
//! Encoding, with little-endian integers: byte length of the records (`u32`), record count (`u16`), fixup
//! count (`u16`), the records, and the fixups (offset, kind and target, a `u16` each).

use crate::{
    RrSet, ZoneError,
    labels::POINTER_END,
    name::split_first,
    rdata::{self, RdataLayout},
    rtype,
};

/// Size of the owner pointer, type, class, TTL and RDLENGTH that precede each record's RDATA.
pub(crate) const RECORD_HEAD: usize = 12;
/// Offset of RDLENGTH in a record.
const RDLENGTH_OFFSET: usize = 10;
/// The placeholder owner: a compression pointer to the query name.
pub(crate) const QNAME_POINTER: [u8; 2] = [0xc0, 12];

const HEADER_BYTES: usize = 8;
const FIXUP_BYTES: usize = 6;

/// Maximum size of a set's records. They must fit in a message with a header, a question and an OPT record.
pub(crate) const RECORDS_BYTES_MAX: usize = 65_535 - 12 - 259 - 11;
/// Names beyond this offset in a set are not compression targets. A pointer reaches only the first 16 KiB of
/// a message, and a CNAME chain may precede the set.
const TARGET_OFFSET_MAX: usize = 4096;
/// Maximum number of earlier name suffixes kept as compression targets.
const EARLIER_SUFFIXES_MAX: usize = 32;

const _: () = assert!(TARGET_OFFSET_MAX < POINTER_END / 2, "must leave space for a preceding CNAME chain");

/// The target of a compression pointer in RDATA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// The owner's ancestor at this depth.
    Owner(u16),
    /// This offset within the same set.
    Inside(u16),
}

/// A pointer that is written when the set is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fixup {
    pub(crate) offset: u16,
    pub(crate) target: Target,
}

/// A compiled record set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Blob<'a> {
    /// The records in wire format.
    pub(crate) records: &'a [u8],
    /// The number of records.
    pub(crate) count: u16,
    fixups: &'a [u8],
}

impl<'a> Blob<'a> {
    /// Decodes the set at the start of `encoded`.
    pub(crate) fn read(encoded: &'a [u8]) -> Option<Blob<'a>> {
        let (head, rest) = encoded.split_first_chunk::<HEADER_BYTES>()?;
        let [a, b, c, d, count @ .., e, f] = *head;
        let (records, rest) = rest.split_at_checked(u32::from_le_bytes([a, b, c, d]) as usize)?;
        let fixups = rest.get(..usize::from(u16::from_le_bytes([e, f])) * FIXUP_BYTES)?;
        Some(Blob { records, count: u16::from_le_bytes(count), fixups })
    }

    pub(crate) fn encoded_length(&self) -> usize {
        HEADER_BYTES + self.records.len() + self.fixups.len()
    }

    /// The compression pointers in the RDATA, sorted by offset.
    pub(crate) fn fixups(&self) -> impl Iterator<Item = Fixup> + 'a {
        self.fixups.as_chunks::<FIXUP_BYTES>().0.iter().filter_map(|bytes| Fixup::read(bytes))
    }

    /// Time to live of the set.
    pub(crate) fn ttl(&self) -> u32 {
        self.records.get(6..10).and_then(|ttl| ttl.first_chunk()).map_or(0, |ttl| u32::from_be_bytes(*ttl))
    }

    /// The start and end offsets of each record's RDATA.
    pub(crate) fn data_ranges(&self) -> DataRanges<'a> {
        DataRanges { records: self.records, offset: 0 }
    }

    /// Each record, with its placeholder owner.
    pub(crate) fn iter_records(self) -> impl Iterator<Item = &'a [u8]> {
        self.data_ranges().filter_map(move |(start, end)| self.records.get(start - RECORD_HEAD..end))
    }

    fn fixup_at(&self, offset: usize) -> Option<Target> {
        let mut low = 0;
        let mut high = self.fixups.len() / FIXUP_BYTES;
        while low < high {
            let middle = low.midpoint(high);
            let fixup = self.fixups.get(middle * FIXUP_BYTES..).and_then(Fixup::read)?;
            match usize::from(fixup.offset).cmp(&offset) {
                std::cmp::Ordering::Equal => return Some(fixup.target),
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        None
    }

    /// Decompresses the RDATA of each record. `owner` is in wire format, with the same case as when the set
    /// was encoded.
    pub(crate) fn unpack(&self, rtype: u16, owner: &[u8]) -> Vec<Box<[u8]>> {
        let layout = RdataLayout::for_type(rtype).filter(|layout| layout.compress);
        let unpack = |(start, end): (usize, usize)| match layout {
            Some(layout) => self.expand(layout, start, end, owner),
            None => self.records.get(start..end).unwrap_or_default().into(),
        };
        self.data_ranges().map(unpack).collect()
    }

    fn expand(&self, layout: RdataLayout, start: usize, end: usize, owner: &[u8]) -> Box<[u8]> {
        let mut data = self.records.get(start..start + layout.head).unwrap_or_default().to_vec();
        let mut offset = start + layout.head;
        for _ in 0..layout.names {
            offset = self.expand_name(offset, owner, &mut data);
        }
        data.extend_from_slice(self.records.get(offset..end).unwrap_or_default());
        data.into()
    }

    /// Appends the decompressed name at `start` and returns its end offset.
    fn expand_name(&self, start: usize, owner: &[u8], data: &mut Vec<u8>) -> usize {
        let mut offset = start;
        let mut end = None;
        loop {
            match self.fixup_at(offset) {
                Some(Target::Owner(depth)) => {
                    data.extend_from_slice(ancestor(owner, usize::from(depth)));
                    return end.unwrap_or(offset + 2);
                }
                // Pointers only point backwards, so the loop terminates.
                Some(Target::Inside(target)) => {
                    end = end.or(Some(offset + 2));
                    offset = usize::from(target);
                }
                None => {
                    let length = self.records.get(offset).map_or(0, |length| usize::from(*length));
                    data.extend_from_slice(self.records.get(offset..=offset + length).unwrap_or(&[0]));
                    offset += 1 + length;
                    if length == 0 {
                        return end.unwrap_or(offset);
                    }
                }
            }
        }
    }
}

impl Fixup {
    const INSIDE: u16 = u16::MAX;

    fn read(bytes: &[u8]) -> Option<Fixup> {
        let [a, b, c, d, e, f] = *bytes.first_chunk::<FIXUP_BYTES>()?;
        let kind = u16::from_le_bytes([c, d]);
        let target_offset = u16::from_le_bytes([e, f]);
        let target = if kind == Fixup::INSIDE { Target::Inside(target_offset) } else { Target::Owner(kind) };
        Some(Fixup { offset: u16::from_le_bytes([a, b]), target })
    }

    fn write(self, out: &mut Vec<u8>) {
        let (kind, target_offset) = match self.target {
            Target::Owner(depth) => (depth, 0),
            Target::Inside(offset) => (Fixup::INSIDE, offset),
        };
        for number in [self.offset, kind, target_offset] {
            out.extend_from_slice(&number.to_le_bytes());
        }
    }
}

/// Iterator over the start and end offsets of each record's RDATA.
#[derive(Debug, Clone)]
pub(crate) struct DataRanges<'a> {
    records: &'a [u8],
    offset: usize,
}

impl Iterator for DataRanges<'_> {
    type Item = (usize, usize);

    fn next(&mut self) -> Option<(usize, usize)> {
        let length = self.records.get(self.offset + RDLENGTH_OFFSET..)?.first_chunk::<2>()?;
        let start = self.offset + RECORD_HEAD;
        self.offset = start + usize::from(u16::from_be_bytes(*length));
        Some((start, self.offset))
    }
}

/// The ancestor of `name` at `depth`, which counts from the root.
fn ancestor(name: &[u8], depth: usize) -> &[u8] {
    let mut rest = name;
    let labels =
        std::iter::successors(Some(name), |rest| split_first(rest).map(|(_, rest)| rest)).count() - 1;
    for _ in depth..labels {
        rest = split_first(rest).map_or(rest, |(_, rest)| rest);
    }
    rest
}

/// Encodes `set` for the node named `owner`, which may differ from the set's owner only in case.
pub(crate) fn encode(set: &RrSet, owner: &[u8], ttl: u32) -> Result<Vec<u8>, ZoneError> {
    let mut builder =
        Builder { records: Vec::new(), fixups: Vec::new(), owner: Vec::new(), earlier: Vec::new() };
    builder.set_owner(owner);
    for data in &set.data {
        builder.push_record(set, ttl, data)?;
    }
    builder.finish(set)
}

struct Builder<'a> {
    records: Vec<u8>,
    fixups: Vec<Fixup>,
    /// The owner's ancestors by depth, from 1.
    owner: Vec<&'a [u8]>,
    /// Suffixes of earlier names, with their offsets.
    earlier: Vec<(&'a [u8], u16)>,
}

impl<'a> Builder<'a> {
    fn set_owner(&mut self, owner: &'a [u8]) {
        // A wildcard answer contains the wildcard's parent but not the `*` label, so compress only against
        // the parent.
        let name = if owner.starts_with(b"\x01*") { &owner[2..] } else { owner };
        self.owner = suffixes(name).collect();
        self.owner.reverse();
    }

    fn push_record(&mut self, set: &RrSet, ttl: u32, data: &'a [u8]) -> Result<(), ZoneError> {
        if !rdata::is_well_formed(set.rtype, data) {
            return Err(ZoneError::Malformed { owner: set.owner.clone(), rtype: set.rtype });
        }
        self.records.extend_from_slice(&QNAME_POINTER);
        for number in [set.rtype, rtype::CLASS_IN] {
            self.records.extend_from_slice(&number.to_be_bytes());
        }
        self.records.extend_from_slice(&ttl.to_be_bytes());
        self.records.extend_from_slice(&[0, 0]);
        let start = self.records.len();
        self.push_rdata(set.rtype, data);
        let too_large = |_| ZoneError::TooLarge { owner: set.owner.clone(), rtype: set.rtype };
        let length = u16::try_from(self.records.len() - start).map_err(too_large)?;
        self.records[start - 2..start].copy_from_slice(&length.to_be_bytes());
        if self.records.len() > RECORDS_BYTES_MAX {
            return Err(ZoneError::TooLarge { owner: set.owner.clone(), rtype: set.rtype });
        }
        Ok(())
    }

    fn push_rdata(&mut self, rtype: u16, data: &'a [u8]) {
        let Some(layout) = RdataLayout::for_type(rtype).filter(|layout| layout.compress) else {
            self.records.extend_from_slice(data);
            return;
        };
        let (head, mut rest) = data.split_at_checked(layout.head).unwrap_or_default();
        self.records.extend_from_slice(head);
        for _ in 0..layout.names {
            rest = self.push_name(rest);
        }
        self.records.extend_from_slice(rest);
    }

    /// Compresses and appends the name at the start of `data`, and returns the remaining bytes.
    fn push_name(&mut self, data: &'a [u8]) -> &'a [u8] {
        let length = crate::name::wire_length(data).unwrap_or(0);
        let (name, after) = data.split_at(length);
        for suffix in suffixes(name) {
            if let (Some(target), Ok(offset)) = (self.find_target(suffix), u16::try_from(self.records.len()))
            {
                self.fixups.push(Fixup { offset, target });
                self.records.extend_from_slice(&[0xc0, 0]);
                return after;
            }
            self.remember_suffix(suffix);
            let label = split_first(suffix).map_or(0, |(label, _)| label.len());
            self.records.extend_from_slice(&suffix[..=label]);
        }
        self.records.push(0);
        after
    }

    fn find_target(&self, suffix: &[u8]) -> Option<Target> {
        let depth = suffixes(suffix).count();
        if self.owner.get(depth - 1).is_some_and(|owner| *owner == suffix) {
            return u16::try_from(depth).ok().map(Target::Owner);
        }
        self.earlier.iter().find(|(earlier, _)| *earlier == suffix).map(|(_, offset)| Target::Inside(*offset))
    }

    fn remember_suffix(&mut self, suffix: &'a [u8]) {
        let offset = self.records.len();
        if self.earlier.len() < EARLIER_SUFFIXES_MAX
            && offset < TARGET_OFFSET_MAX
            && let Ok(offset) = u16::try_from(offset)
        {
            self.earlier.push((suffix, offset));
        }
    }

    fn finish(self, set: &RrSet) -> Result<Vec<u8>, ZoneError> {
        let too_large = |_| ZoneError::TooLarge { owner: set.owner.clone(), rtype: set.rtype };
        let mut encoded =
            Vec::with_capacity(HEADER_BYTES + self.records.len() + self.fixups.len() * FIXUP_BYTES);
        let length = u32::try_from(self.records.len()).map_err(too_large)?;
        encoded.extend_from_slice(&length.to_le_bytes());
        for number in [set.data.len(), self.fixups.len()] {
            encoded.extend_from_slice(&u16::try_from(number).map_err(too_large)?.to_le_bytes());
        }
        encoded.extend_from_slice(&self.records);
        for fixup in self.fixups {
            fixup.write(&mut encoded);
        }
        Ok(encoded)
    }
}

/// The name, its parent, and so on, without the root.
fn suffixes(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(name), |rest| split_first(rest).map(|(_, rest)| rest))
        .take_while(|rest| split_first(rest).is_some())
}
