//! The reply as it is written: record sets whole or not at all, in place, with every pointer set as it is copied.

use super::{
    OUR_UDP_BYTES, Rcode, Transport,
    query::{COOKIE, Edns, HEADER, Header, NSID, OPT_BYTES, Query},
};
use crate::{
    labels::{Labels, POINTER_END},
    rtype,
    zone::blob::{Blob, RECORD_HEAD, TO_QUESTION, Target},
};

/// The section that records go to; later ones come later in the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Answer = 0,
    Authority = 1,
    Additional = 2,
}

/// There is no room for the record set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

/// Octets of an option before its data.
const OPTION_HEAD: usize = 4;

/// A reply under way.
pub(crate) struct Reply<'a> {
    out: &'a mut [u8],
    length: usize,
    /// Where the records have to end; room for OPT is behind it.
    end: usize,
    questions: u16,
    counts: [u16; 3],
    /// The client's, which decides what the OPT record of the reply says.
    edns: Option<Edns>,
    /// The server's name, where the client asks for it in EDNS.
    nsid: &'a [u8],
    cookie: &'a [u8],
    /// A name's hash and a type. Responses with the same pair share a rate limit.
    pub(crate) flow: (u32, u16),
    rcode: Rcode,
    authoritative: bool,
    truncated: bool,
}

impl<'a> Reply<'a> {
    /// A reply to `query`, which `message` holds; `None`: no room for header and question.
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
        reply.end = reply.out.len().min(query.reply_bytes(transport)).checked_sub(reply.opt_bytes())?;
        (reply.length <= reply.end).then_some(reply)
    }

    /// A reply with the question, if it could be read, and nothing else but EDNS for who speaks it.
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
            flow: (0, 0),
            rcode: Rcode::NO_ERROR,
            authoritative: false,
            truncated: false,
        })
    }

    /// Octets of the reply's OPT record.
    fn opt_bytes(&self) -> usize {
        let option = |data: &[u8]| if data.is_empty() { 0 } else { OPTION_HEAD + data.len() };
        if self.edns.is_some() { OPT_BYTES + option(self.nsid) + option(self.cookie) } else { 0 }
    }

    /// Whether the client set the DO bit.
    pub(crate) fn dnssec_ok(&self) -> bool {
        self.edns.is_some_and(|edns| edns.dnssec)
    }

    /// Drops all records and tells the client to retry with the cookie, or else over TCP.
    pub(crate) fn slip(self, query: &Query) -> Self {
        let truncated = self.cookie.is_empty();
        let rcode = if truncated { Rcode::NO_ERROR } else { Rcode::BAD_COOKIE };
        Reply { length: query.question_end, counts: [0; 3], nsid: &[], rcode, truncated, ..self }
    }

    pub(crate) fn set_authoritative(&mut self) {
        self.authoritative = true;
    }

    /// The reply refers to others.
    pub(crate) fn set_referral(&mut self) {
        self.authoritative = false;
    }

    /// Sets the response code.
    pub(crate) fn fail(&mut self, rcode: Rcode) {
        self.rcode = rcode;
    }

    /// Says that something that belongs into the reply is not there (RFC 2181 §9).
    pub(crate) fn truncate(&mut self) {
        self.truncated = true;
    }

    /// What is written so far.
    pub(crate) fn written(&self) -> &[u8] {
        self.out.get(..self.length).unwrap_or_default()
    }

    /// Appends a record set whose owner is the ancestor of `name` at `depth`; returns where it begins.
    pub(crate) fn put(
        &mut self,
        section: Section,
        name: &Labels,
        depth: usize,
        set: Blob<'_>,
    ) -> Result<usize, Full> {
        let place = name.place(depth);
        if usize::from(place) >= POINTER_END {
            return self.put_unpointed(section, name.suffix(depth), set);
        }
        let start = self.length;
        let owner = (0xc000 | place).to_be_bytes();
        let to = self.room(set.records.len())?;
        to.copy_from_slice(set.records);
        if owner != TO_QUESTION {
            for (data, _) in set.data() {
                write(to, data - RECORD_HEAD, owner);
            }
        }
        for fixup in set.fixups() {
            let target = match fixup.target {
                Target::Owner(depth) => usize::from(name.place(usize::from(depth))),
                Target::Inside(at) => start + usize::from(at),
            };
            // Every target is near enough: sets with pointers inside only follow a chain of bounded length.
            let target = u16::try_from(target).unwrap_or_default();
            write(to, usize::from(fixup.at), (0xc000 | target).to_be_bytes());
        }
        self.count(section, set.count);
        Ok(start)
    }

    /// As [`Reply::put`], for an owner that no pointer reaches. Only addresses come here; they hold no names.
    fn put_unpointed(&mut self, section: Section, owner: &[u8], set: Blob<'_>) -> Result<usize, Full> {
        let start = self.length;
        let extra = usize::from(set.count) * (owner.len() - TO_QUESTION.len());
        let mut to = self.room(set.records.len() + extra)?;
        for (from, end) in set.data() {
            let record = set.records.get(from - RECORD_HEAD + TO_QUESTION.len()..end).unwrap_or_default();
            for part in [owner, record] {
                let (head, rest) = to.split_at_mut_checked(part.len()).ok_or(Full)?;
                head.copy_from_slice(part);
                to = rest;
            }
        }
        self.count(section, set.count);
        Ok(start)
    }

    /// Appends one compiled record without compressed data. Its owner is `labels` below the ancestor of `name` at `depth`.
    pub(crate) fn put_record(
        &mut self,
        section: Section,
        (labels, name, depth): (&[u8], &Labels, usize),
        record: &[u8],
        ttl: u32,
    ) -> Result<(), Full> {
        let place = name.place(depth);
        let pointer = (0xc000 | place).to_be_bytes();
        let suffix = if usize::from(place) < POINTER_END { &pointer } else { name.suffix(depth) };
        let record = record.get(TO_QUESTION.len()..).ok_or(Full)?;
        let owner_bytes = labels.len() + suffix.len();
        let (owner, rest) = self.room(owner_bytes + record.len())?.split_at_mut(owner_bytes);
        owner[..labels.len()].copy_from_slice(labels);
        owner[labels.len()..].copy_from_slice(suffix);
        rest.copy_from_slice(record);
        rest.get_mut(4..8).ok_or(Full)?.copy_from_slice(&ttl.to_be_bytes());
        self.count(section, 1);
        Ok(())
    }

    /// Appends the alias that a DNAME makes of `name` (RFC 6672 §3.1); returns where its target is.
    ///
    /// `dname` is where the DNAME's target is in the reply; `depth` is its owner's.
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
        head[..2].copy_from_slice(&(0xc000 | name.place(name.depth())).to_be_bytes());
        head[2..4].copy_from_slice(&rtype::CNAME.to_be_bytes());
        head[4..6].copy_from_slice(&rtype::CLASS_IN.to_be_bytes());
        head[6..10].copy_from_slice(&ttl.to_be_bytes());
        head[10..].copy_from_slice(&u16::try_from(prefix + 2).unwrap_or_default().to_be_bytes());
        self.room(RECORD_HEAD + prefix + 2)?[..RECORD_HEAD].copy_from_slice(&head);
        let mut at = target;
        for depth in (depth + 1..=name.depth()).rev() {
            // From the message, since there the label has its own case.
            let from = usize::from(name.place(depth));
            let label = self.out.get(from).map_or(0, |length| usize::from(*length));
            self.out.copy_within(from..=from + label, at);
            at += 1 + label;
        }
        let pointer = u16::try_from(dname).unwrap_or_default();
        write(self.out, at, (0xc000 | pointer).to_be_bytes());
        self.count(Section::Answer, 1);
        Ok(target)
    }

    /// Appends a text of the class CH as the answer to the question; it is at most 255 octets.
    pub(crate) fn put_chaos_text(&mut self, text: &[u8]) -> Result<(), Full> {
        let length = u8::try_from(text.len()).map_err(|_long| Full)?;
        let mut head = [0; RECORD_HEAD + 1];
        head[..2].copy_from_slice(&TO_QUESTION);
        head[2..4].copy_from_slice(&rtype::TXT.to_be_bytes());
        head[4..6].copy_from_slice(&rtype::CLASS_CH.to_be_bytes());
        head[10..12].copy_from_slice(&(u16::from(length) + 1).to_be_bytes());
        head[12] = length;
        let (start, rest) = self.room(head.len() + text.len())?.split_at_mut(head.len());
        start.copy_from_slice(&head);
        rest.copy_from_slice(text);
        self.count(Section::Answer, 1);
        Ok(())
    }

    /// Takes the next `length` octets.
    fn room(&mut self, length: usize) -> Result<&mut [u8], Full> {
        let end = self.length.checked_add(length).filter(|&end| end <= self.end).ok_or(Full)?;
        let room = self.out.get_mut(self.length..end).ok_or(Full)?;
        self.length = end;
        Ok(room)
    }

    fn count(&mut self, section: Section, more: u16) {
        let count = &mut self.counts[section as usize];
        *count = count.saturating_add(more);
    }

    /// Appends OPT, writes the header, and returns the length of the reply.
    pub(crate) fn finish(mut self, header: Header) -> Option<usize> {
        if let Some(edns) = self.edns {
            let extended = self.rcode.0.to_be_bytes()[0] << 4 | self.rcode.0.to_le_bytes()[0] >> 4;
            let [p0, p1] = OUR_UDP_BYTES.to_be_bytes();
            let flags = if edns.dnssec { 0x80 } else { 0 };
            let end = self.length + self.opt_bytes();
            let [l0, l1] = u16::try_from(self.opt_bytes() - OPT_BYTES).unwrap_or(0).to_be_bytes();
            let opt = [0, 0, 41, p0, p1, extended, 0, flags, 0, l0, l1];
            let (to, mut options) = self.out.get_mut(self.length..end)?.split_at_mut(OPT_BYTES);
            to.copy_from_slice(&opt);
            for (code, data) in [(NSID, self.nsid), (COOKIE, self.cookie)] {
                if data.is_empty() {
                    continue;
                }
                let (option, rest) = options.split_at_mut_checked(OPTION_HEAD + data.len())?;
                write(option, 0, code);
                write(option, 2, u16::try_from(data.len()).ok()?.to_be_bytes());
                option[OPTION_HEAD..].copy_from_slice(data);
                options = rest;
            }
            self.length = end;
            self.count(Section::Additional, 1);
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
        // CD is a wish to resolvers; an authoritative server clears it (RFC 4035 §3.1.6).
        head[3] = self.rcode.0.to_le_bytes()[0] & 0xf;
        let counts = [self.questions, self.counts[0], self.counts[1], self.counts[2]];
        for (to, count) in head[4..].chunks_exact_mut(2).zip(counts) {
            to.copy_from_slice(&count.to_be_bytes());
        }
        head
    }
}

/// Writes a number of 16 bits if it is in bounds, as it always is.
fn write(to: &mut [u8], at: usize, number: [u8; 2]) {
    if let Some(to) = to.get_mut(at..at + 2) {
        to.copy_from_slice(&number);
    }
}
