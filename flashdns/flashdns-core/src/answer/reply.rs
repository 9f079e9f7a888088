//! Writes a reply in place. A record set is written completely or not at all, and its compression pointers
//! are patched as it is copied.

use super::{
    ADVERTISED_UDP_BYTES, Rcode, Transport,
    query::{COOKIE, EXPIRE, Edns, HEADER, Header, NSID, OPT_BYTES, Query},
};
use crate::{
    labels::{Labels, POINTER_END},
    rtype,
    zone::blob::{Blob, QNAME_POINTER, RECORD_HEAD, Target},
};

/// A record section of the reply, in message order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Answer = 0,
    Authority = 1,
    Additional = 2,
}

/// The record set does not fit in the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

/// Size of an EDNS option's code and length fields.
const OPTION_HEAD: usize = 4;
const EXPIRE_BYTES: usize = OPTION_HEAD + 4;

/// A reply that is being written.
pub(crate) struct Reply<'a> {
    out: &'a mut [u8],
    length: usize,
    /// The offset by which the records must end. Space for the OPT record is reserved after it.
    end: usize,
    questions: u16,
    counts: [u16; 3],
    /// The query's EDNS parameters, which determine the reply's OPT record.
    edns: Option<Edns>,
    /// The server's identifier, or empty if the client did not request it.
    nsid: &'a [u8],
    cookie: &'a [u8],
    /// The data of the EXPIRE option.
    expire: Option<[u8; 4]>,
    /// A name's hash and a type. Responses with the same pair share a rate limit.
    pub(crate) flow: (u32, u16),
    rcode: Rcode,
    authoritative: bool,
    truncated: bool,
}

impl<'a> Reply<'a> {
    /// Starts a reply to `query`, which was parsed from `message`. Returns `None` if the header and question
    /// do not fit.
    pub(crate) fn start(
        message: &[u8],
        query: &Query,
        transport: Transport,
        identity: &'a [u8],
        cookie: &'a [u8],
        out: &'a mut [u8],
    ) -> Option<Reply<'a>> {
        let mut reply = Reply::bare(message, Some(query.question_end), query.edns, cookie, out)?;
        if query.edns.is_some_and(|edns| edns.nsid) {
            reply.nsid = identity;
        }
        let size_limit = reply.out.len().min(query.reply_bytes_max(transport));
        reply.end = size_limit.checked_sub(reply.opt_bytes())?;
        (reply.length <= reply.end).then_some(reply)
    }

    /// Starts a reply with only the question, if it could be parsed, and an OPT record, if the query had one.
    pub(crate) fn bare(
        message: &[u8],
        question_end: Option<usize>,
        edns: Option<Edns>,
        cookie: &'a [u8],
        out: &'a mut [u8],
    ) -> Option<Reply<'a>> {
        let length = question_end.unwrap_or(HEADER);
        out.get_mut(HEADER..length)?.copy_from_slice(message.get(HEADER..length)?);
        Some(Reply {
            out,
            length,
            end: length,
            questions: u16::from(question_end.is_some()),
            counts: [0; 3],
            edns,
            nsid: &[],
            cookie,
            expire: None,
            flow: (0, 0),
            rcode: Rcode::NO_ERROR,
            authoritative: false,
            truncated: false,
        })
    }

    /// Size of the reply's OPT record.
    fn opt_bytes(&self) -> usize {
        let option = |data: &[u8]| if data.is_empty() { 0 } else { OPTION_HEAD + data.len() };
        let expire = if self.expire.is_some() { EXPIRE_BYTES } else { 0 };
        if self.edns.is_some() { OPT_BYTES + option(self.nsid) + option(self.cookie) + expire } else { 0 }
    }

    /// Adds the EXPIRE option, if it still fits.
    pub(crate) fn set_expire(&mut self, seconds: [u8; 4]) {
        if self.length + EXPIRE_BYTES <= self.end {
            self.end -= EXPIRE_BYTES;
            self.expire = Some(seconds);
        }
    }

    /// Whether the client set the DO bit.
    pub(crate) fn dnssec_ok(&self) -> bool {
        self.edns.is_some_and(|edns| edns.dnssec)
    }

    /// Drops all records and tells the client to retry with the cookie, or else over TCP.
    pub(crate) fn slip(self, query: &Query) -> Self {
        let truncated = self.cookie.is_empty();
        let rcode = if truncated { Rcode::NO_ERROR } else { Rcode::BAD_COOKIE };
        Reply {
            length: query.question_end,
            counts: [0; 3],
            nsid: &[],
            expire: None,
            rcode,
            truncated,
            ..self
        }
    }

    pub(crate) fn set_authoritative(&mut self) {
        self.authoritative = true;
    }

    /// Marks the reply as a referral by clearing the AA bit.
    pub(crate) fn set_referral(&mut self) {
        self.authoritative = false;
    }

    /// Sets the response code.
    pub(crate) fn fail(&mut self, rcode: Rcode) {
        self.rcode = rcode;
    }

    /// Sets the TC bit to indicate that required data did not fit (RFC 2181 §9).
    pub(crate) fn truncate(&mut self) {
        self.truncated = true;
    }

    /// The bytes written so far.
    pub(crate) fn written(&self) -> &[u8] {
        self.out.get(..self.length).unwrap_or_default()
    }

    /// Appends a record set whose owner is the ancestor of `name` at `depth`, and returns its start offset.
    pub(crate) fn put(
        &mut self,
        section: Section,
        name: &Labels,
        depth: usize,
        set: Blob<'_>,
    ) -> Result<usize, Full> {
        let owner_offset = name.offset_at(depth);
        if usize::from(owner_offset) >= POINTER_END {
            return self.put_uncompressed(section, name.suffix(depth), set);
        }
        let start = self.length;
        let owner = (0xc000 | owner_offset).to_be_bytes();
        let dest = self.reserve(set.records.len())?;
        dest.copy_from_slice(set.records);
        if owner != QNAME_POINTER {
            for (data, _) in set.data_ranges() {
                write_u16(dest, data - RECORD_HEAD, owner);
            }
        }
        for fixup in set.fixups() {
            let target = match fixup.target {
                Target::Owner(depth) => usize::from(name.offset_at(usize::from(depth))),
                Target::Inside(offset) => start + usize::from(offset),
            };
            // Every target is within pointer range, because only a chain of bounded length precedes a set
            // with internal pointers.
            let target = u16::try_from(target).unwrap_or_default();
            write_u16(dest, usize::from(fixup.offset), (0xc000 | target).to_be_bytes());
        }
        self.add_to_count(section, set.count);
        Ok(start)
    }

    /// Like [`Reply::put`], for an owner beyond the range of compression pointers. Only address records take
    /// this path, and their RDATA has no names.
    fn put_uncompressed(&mut self, section: Section, owner: &[u8], set: Blob<'_>) -> Result<usize, Full> {
        let start = self.length;
        let extra = usize::from(set.count) * (owner.len() - QNAME_POINTER.len());
        let mut dest = self.reserve(set.records.len() + extra)?;
        for (from, end) in set.data_ranges() {
            let record = set.records.get(from - RECORD_HEAD + QNAME_POINTER.len()..end).unwrap_or_default();
            for part in [owner, record] {
                let (head, rest) = dest.split_at_mut_checked(part.len()).ok_or(Full)?;
                head.copy_from_slice(part);
                dest = rest;
            }
        }
        self.add_to_count(section, set.count);
        Ok(start)
    }

    /// Appends one compiled record without compressed data. Its owner is `labels` below the ancestor of
    /// `name` at `depth`.
    pub(crate) fn put_record(
        &mut self,
        section: Section,
        (labels, name, depth): (&[u8], &Labels, usize),
        record: &[u8],
        ttl: u32,
    ) -> Result<(), Full> {
        let owner_offset = name.offset_at(depth);
        let pointer = (0xc000 | owner_offset).to_be_bytes();
        let suffix = if usize::from(owner_offset) < POINTER_END { &pointer } else { name.suffix(depth) };
        let record = record.get(QNAME_POINTER.len()..).ok_or(Full)?;
        let owner_bytes = labels.len() + suffix.len();
        let (owner, rest) = self.reserve(owner_bytes + record.len())?.split_at_mut(owner_bytes);
        owner[..labels.len()].copy_from_slice(labels);
        owner[labels.len()..].copy_from_slice(suffix);
        rest.copy_from_slice(record);
        rest.get_mut(4..8).ok_or(Full)?.copy_from_slice(&ttl.to_be_bytes());
        self.add_to_count(section, 1);
        Ok(())
    }

    /// Appends the CNAME that a DNAME synthesizes for `name` (RFC 6672 §3.1), and returns the offset of its
    /// target.
    ///
    /// `dname` is the reply offset of the DNAME's target, and `depth` is the depth of the DNAME's owner.
    pub(crate) fn put_synthesized(
        &mut self,
        name: &Labels,
        depth: usize,
        dname: usize,
        ttl: u32,
    ) -> Result<usize, Full> {
        let prefix = name.length() - name.suffix(depth).len();
        let start = self.length;
        let target = start + RECORD_HEAD;
        let mut head = [0; RECORD_HEAD];
        head[..2].copy_from_slice(&(0xc000 | name.offset_at(name.depth())).to_be_bytes());
        head[2..4].copy_from_slice(&rtype::CNAME.to_be_bytes());
        head[4..6].copy_from_slice(&rtype::CLASS_IN.to_be_bytes());
        head[6..10].copy_from_slice(&ttl.to_be_bytes());
        head[10..].copy_from_slice(&u16::try_from(prefix + 2).unwrap_or_default().to_be_bytes());
        self.reserve(RECORD_HEAD + prefix + 2)?[..RECORD_HEAD].copy_from_slice(&head);
        let mut offset = target;
        for depth in (depth + 1..=name.depth()).rev() {
            // Copy the label from the message, which has its original case.
            let from = usize::from(name.offset_at(depth));
            let label = self.out.get(from).map_or(0, |length| usize::from(*length));
            self.out.copy_within(from..=from + label, offset);
            offset += 1 + label;
        }
        let pointer = u16::try_from(dname).unwrap_or_default();
        write_u16(self.out, offset, (0xc000 | pointer).to_be_bytes());
        self.add_to_count(Section::Answer, 1);
        Ok(target)
    }

    /// Appends a TXT record of class CH to the answer section. `text` has at most 255 octets.
    pub(crate) fn put_chaos_text(&mut self, text: &[u8]) -> Result<(), Full> {
        let length = u8::try_from(text.len()).map_err(|_long| Full)?;
        let mut head = [0; RECORD_HEAD + 1];
        head[..2].copy_from_slice(&QNAME_POINTER);
        head[2..4].copy_from_slice(&rtype::TXT.to_be_bytes());
        head[4..6].copy_from_slice(&rtype::CLASS_CH.to_be_bytes());
        head[10..12].copy_from_slice(&(u16::from(length) + 1).to_be_bytes());
        head[12] = length;
        let (start, rest) = self.reserve(head.len() + text.len())?.split_at_mut(head.len());
        start.copy_from_slice(&head);
        rest.copy_from_slice(text);
        self.add_to_count(Section::Answer, 1);
        Ok(())
    }

    /// Reserves the next `length` octets of the reply.
    fn reserve(&mut self, length: usize) -> Result<&mut [u8], Full> {
        let end = self.length.checked_add(length).filter(|&end| end <= self.end).ok_or(Full)?;
        let space = self.out.get_mut(self.length..end).ok_or(Full)?;
        self.length = end;
        Ok(space)
    }

    fn add_to_count(&mut self, section: Section, added: u16) {
        let count = &mut self.counts[section as usize];
        *count = count.saturating_add(added);
    }

    /// Appends OPT, writes the header, and returns the length of the reply.
    pub(crate) fn finish(mut self, header: Header) -> Option<usize> {
        if let Some(edns) = self.edns {
            let extended = self.rcode.0.to_be_bytes()[0] << 4 | self.rcode.0.to_le_bytes()[0] >> 4;
            let [p0, p1] = ADVERTISED_UDP_BYTES.to_be_bytes();
            let flags = if edns.dnssec { 0x80 } else { 0 };
            let end = self.length + self.opt_bytes();
            let [l0, l1] = u16::try_from(self.opt_bytes() - OPT_BYTES).unwrap_or(0).to_be_bytes();
            let opt = [0, 0, 41, p0, p1, extended, 0, flags, 0, l0, l1];
            let (dest, mut options) = self.out.get_mut(self.length..end)?.split_at_mut(OPT_BYTES);
            dest.copy_from_slice(&opt);
            let expire = self.expire.as_ref().map_or(&[][..], |seconds| seconds);
            for (code, data) in [(NSID, self.nsid), (COOKIE, self.cookie), (EXPIRE, expire)] {
                if data.is_empty() {
                    continue;
                }
                let (option, rest) = options.split_at_mut_checked(OPTION_HEAD + data.len())?;
                write_u16(option, 0, code);
                write_u16(option, 2, u16::try_from(data.len()).ok()?.to_be_bytes());
                option[OPTION_HEAD..].copy_from_slice(data);
                options = rest;
            }
            self.length = end;
            self.add_to_count(Section::Additional, 1);
        }
        let head = self.header(header);
        self.out.first_chunk_mut::<HEADER>()?.copy_from_slice(&head);
        Some(self.length)
    }

    fn header(&self, header: Header) -> [u8; HEADER] {
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let mut head = [0; HEADER];
        head[..2].copy_from_slice(&header.id);
        head[2] = 0x80
            | header.opcode << 3
            | flag(self.authoritative, 4)
            | flag(self.truncated, 2)
            | flag(header.recursion_desired, 1);
        // The CD bit is meant for resolvers; an authoritative server clears it (RFC 4035 §3.1.6).
        head[3] = self.rcode.0.to_le_bytes()[0] & 0xf;
        let counts = [self.questions, self.counts[0], self.counts[1], self.counts[2]];
        for (dest, count) in head[4..].as_chunks_mut::<2>().0.iter_mut().zip(counts) {
            dest.copy_from_slice(&count.to_be_bytes());
        }
        head
    }
}

/// Writes a 16-bit value at `offset`. The offset is always in bounds; the check only avoids a panic path.
fn write_u16(dest: &mut [u8], offset: usize, number: [u8; 2]) {
    if let Some(dest) = dest.get_mut(offset..offset + 2) {
        dest.copy_from_slice(&number);
    }
}
