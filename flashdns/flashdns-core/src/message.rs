//! Whole DNS messages (RFC 1035 §4) as owned values, for transfers, updates and NOTIFY. Queries do not use
//! this module.

use crate::{
    Name, RrSet,
    answer::{ADVERTISED_UDP_BYTES, EXPIRE},
    labels::Labels,
    rdata, rtype,
};

/// Operation codes.
pub mod opcode {
    /// A query or a transfer.
    pub const QUERY: u8 = 0;
    /// RFC 1996.
    pub const NOTIFY: u8 = 4;
    /// RFC 2136.
    pub const UPDATE: u8 = 5;
}

const HEADER_BYTES: usize = 12;
const RESPONSE: u16 = 0x8000;
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
const RECURSION_DESIRED: u16 = 0x0100;
/// The flags that a response copies from its request: opcode and RD.
const ECHOED: u16 = 0x7900;

/// Response codes (RFC 1035 §4.1.1, RFC 2136 §2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the standard mnemonics")]
pub enum Rcode {
    NoError,
    FormErr,
    ServFail,
    NxDomain,
    NotImp,
    Refused,
    YxDomain,
    YxRrset,
    NxRrset,
    NotAuth,
    NotZone,
}

/// A resource record, or a question, which has neither TTL nor data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Record {
    /// Owner.
    pub owner: Name,
    /// Type number.
    pub rtype: u16,
    /// Class number.
    pub class: u16,
    /// Time to live in seconds.
    pub ttl: u32,
    /// Uncompressed data.
    pub data: Box<[u8]>,
}

impl Record {
    /// The records of a set. Each RRSIG gets the TTL of the set that it covers.
    pub fn from_set(set: RrSet) -> impl Iterator<Item = Record> {
        let RrSet { owner, rtype, ttl, data } = set;
        data.into_iter().map(move |data| {
            let original = data.get(4..).and_then(<[u8]>::first_chunk).filter(|_| rtype == rtype::RRSIG);
            let ttl = original.copied().map_or(ttl, u32::from_be_bytes);
            Record { owner: owner.clone(), rtype, class: rtype::CLASS_IN, ttl, data }
        })
    }

    /// The serial, if this is an SOA record.
    pub fn serial(&self) -> Option<u32> {
        let numbers =
            self.data.last_chunk::<{ rdata::SOA_NUMBERS }>().filter(|_| self.rtype == rtype::SOA)?;
        numbers.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// The size on the wire without compression.
    pub fn size(&self) -> usize {
        self.owner.as_wire().len() + 10 + self.data.len()
    }

    /// Appends the record, compressing the owner against the question's name if that keeps its case.
    pub(crate) fn write(&self, question: Option<&Name>, out: &mut Vec<u8>) {
        let suffix = question.filter(|name| !name.is_root() && self.owner.is_within(name));
        match suffix.and_then(|name| self.owner.as_wire().strip_suffix(name.as_wire())) {
            Some(labels) => out.extend(labels.iter().chain(&[0xc0, 12])),
            None => out.extend(self.owner.as_wire()),
        }
        out.extend(self.rtype.to_be_bytes());
        out.extend(self.class.to_be_bytes());
        out.extend(self.ttl.to_be_bytes());
        out.extend(length_bytes(self.data.len()));
        out.extend(&self.data);
    }
}

pub(crate) fn length_bytes(length: usize) -> [u8; 2] {
    u16::try_from(length).unwrap_or(u16::MAX).to_be_bytes()
}

/// A message with at most one question.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// Matches a response to its request.
    pub id: u16,
    flags: u16,
    /// The question, or an update's zone.
    pub question: Option<Record>,
    /// The answers, or an update's prerequisites.
    pub answers: Vec<Record>,
    /// The authority section, or an update's changes.
    pub authority: Vec<Record>,
    /// The additional section without TSIG.
    pub additional: Vec<Record>,
    /// The TSIG record of a parsed message, and its offset.
    pub(crate) tsig: Option<(usize, Record)>,
}

impl Message {
    /// A request in class IN.
    pub fn request(id: u16, opcode: u8, owner: Name, rtype: u16) -> Message {
        let question = Record { owner, rtype, class: rtype::CLASS_IN, ttl: 0, data: Box::default() };
        let flags = u16::from(opcode) << 11 | if opcode == opcode::NOTIFY { AUTHORITATIVE } else { 0 };
        Message { id, flags, question: Some(question), ..Message::default() }
    }

    /// A response without records, with EDNS if the request has it.
    #[must_use]
    pub fn response(&self, rcode: Rcode) -> Message {
        let is_answer = rcode == Rcode::NoError && self.opcode() == opcode::QUERY;
        let flags = RESPONSE | self.flags & ECHOED | rcode as u16 | if is_answer { AUTHORITATIVE } else { 0 };
        let opt = self.udp_payload().map(|_| Record {
            owner: Name::root(),
            rtype: rtype::OPT,
            class: ADVERTISED_UDP_BYTES,
            ttl: 0,
            data: Box::default(),
        });
        Message {
            id: self.id,
            flags,
            question: self.question.clone(),
            additional: Vec::from_iter(opt),
            ..Message::default()
        }
    }

    /// Adds the EXPIRE option to a response, if `request` asks for it (RFC 7314).
    pub fn answer_expire(&mut self, request: &Message, seconds: u32) {
        let is_opt = |record: &Record| record.rtype == rtype::OPT;
        let Some(opt) = request.additional.iter().find(|record| is_opt(record)) else { return };
        let mut options = Reader::new(&opt.data);
        let mut codes = std::iter::from_fn(|| {
            let code = options.u16()?;
            options.length_prefixed().map(|_| code.to_be_bytes())
        });
        if codes.any(|code| code == EXPIRE)
            && let Some(opt) = self.additional.iter_mut().find(|record| is_opt(record))
        {
            opt.data = [&EXPIRE[..], &[0, 4], &seconds.to_be_bytes()].concat().into();
        }
    }

    /// Returns the response that tells the sender of an incomplete datagram to use TCP. `None` if the
    /// datagram is not a request.
    pub fn retry_over_tcp(start: &[u8]) -> Option<Message> {
        let mut request = Message::parse_header(start).filter(|header| header.flags & RESPONSE == 0)?;
        request.question = Some(Reader { wire: start, offset: HEADER_BYTES }.question()?);
        Some(request.response(Rcode::NoError).truncated())
    }

    /// Sets the RD bit.
    #[must_use]
    pub fn recursive(self) -> Message {
        Message { flags: self.flags | RECURSION_DESIRED, ..self }
    }

    /// Sets the TC bit.
    #[must_use]
    pub fn truncated(self) -> Message {
        Message { flags: self.flags | TRUNCATED, ..self }
    }

    /// One of [`opcode`].
    pub fn opcode(&self) -> u8 {
        self.flags.to_be_bytes()[0] >> 3 & 0xf
    }

    /// The response code in the header.
    pub fn rcode(&self) -> u16 {
        self.flags & 0xf
    }

    /// Whether this is a response to `request`.
    pub fn responds_to(&self, request: &Message) -> bool {
        self.flags & RESPONSE != 0
            && (self.id, self.opcode()) == (request.id, request.opcode())
            && (self.question.is_none() || self.question == request.question)
    }

    /// The UDP size that the sender announces in EDNS.
    pub fn udp_payload(&self) -> Option<u16> {
        self.additional.iter().find(|record| record.rtype == rtype::OPT).map(|opt| opt.class)
    }

    /// Parses only the id and flags, which is enough to respond with an error.
    pub fn parse_header(wire: &[u8]) -> Option<Message> {
        let mut reader = Reader::new(wire.get(..HEADER_BYTES)?);
        Some(Message { id: reader.u16()?, flags: reader.u16()?, ..Message::default() })
    }

    /// Parses a message. Returns `None` if it is malformed.
    pub fn parse(wire: &[u8]) -> Option<Message> {
        let mut message = Message::parse_header(wire)?;
        let mut reader = Reader { wire, offset: 4 };
        let questions = reader.u16()?;
        let answers = reader.u16()?;
        let authority = reader.u16()?;
        let additional = reader.u16()?;
        message.question = match questions {
            0 => None,
            1 => Some(reader.question()?),
            _ => return None,
        };
        message.answers = (0..answers).map(|_| reader.record()).collect::<Option<_>>()?;
        message.authority = (0..authority).map(|_| reader.record()).collect::<Option<_>>()?;
        for remaining in (0..additional).rev() {
            let offset = reader.offset;
            let record = reader.record()?;
            match (record.rtype, remaining) {
                (rtype::TSIG, 0) => message.tsig = Some((offset, record)),
                (rtype::TSIG, _) => return None,
                _ => message.additional.push(record),
            }
        }
        Some(message)
    }

    /// The wire form, without TSIG.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.id.to_be_bytes(), self.flags.to_be_bytes()].concat();
        let sections = [self.question.as_slice(), &self.answers, &self.authority, &self.additional];
        out.extend(sections.iter().flat_map(|section| length_bytes(section.len())));
        if let Some(question) = &self.question {
            out.extend(question.owner.as_wire());
            out.extend(question.rtype.to_be_bytes());
            out.extend(question.class.to_be_bytes());
        }
        for record in sections.into_iter().skip(1).flatten() {
            record.write(self.question.as_ref().map(|question| &question.owner), &mut out);
        }
        out
    }
}

/// A bounds-checked cursor.
pub(crate) struct Reader<'a> {
    wire: &'a [u8],
    offset: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(wire: &'a [u8]) -> Reader<'a> {
        Reader { wire, offset: 0 }
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let bytes = self.wire.get(self.offset..)?.get(..length)?;
        self.offset += length;
        Some(bytes)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    pub(crate) fn length_prefixed(&mut self) -> Option<&'a [u8]> {
        let length = self.u16()?;
        self.take(length.into())
    }

    /// Reads a name and decompresses it, preserving its case.
    pub(crate) fn name(&mut self) -> Option<Name> {
        let mut labels = Labels::default();
        self.offset = labels.read(self.wire, self.offset, true)?;
        let mut name = Vec::with_capacity(labels.length());
        for depth in (0..=labels.depth()).rev() {
            let label = self.wire.get(usize::from(labels.offset_at(depth))..)?;
            name.extend(label.get(..=usize::from(*label.first()?))?);
        }
        Name::from_wire(&name).ok()
    }

    fn question(&mut self) -> Option<Record> {
        Some(Record {
            owner: self.name()?,
            rtype: self.u16()?,
            class: self.u16()?,
            ttl: 0,
            data: Box::default(),
        })
    }

    fn record(&mut self) -> Option<Record> {
        let question = self.question()?;
        let ttl = self.u32()?;
        let raw = self.length_prefixed()?;
        let (head, names) =
            rdata::legacy_names(question.rtype, raw).filter(|_| !raw.is_empty()).unwrap_or_default();
        let mut fields = Reader { wire: self.wire.get(..self.offset)?, offset: self.offset - raw.len() };
        let mut data = fields.take(head)?.to_vec();
        for _ in 0..names {
            data.extend(fields.name()?.as_wire());
        }
        data.extend(fields.wire.get(fields.offset..)?);
        Some(Record { ttl, data: data.into(), ..question })
    }
}
