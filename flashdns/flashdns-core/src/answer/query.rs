//! Reads a query: header, one question, EDNS. Everything else in it is skipped, but has to be well-formed.

use std::ops::Range;

use super::{PLAIN_UDP_BYTES, Rcode, Transport};
use crate::{labels::Labels, rtype};

/// Octets of a header (RFC 1035 §4.1.1).
pub(crate) const HEADER: usize = 12;

/// Octets of an OPT record without options (RFC 6891 §6.1.2).
pub(crate) const OPT_BYTES: usize = 11;

/// The option that asks for the server's name (RFC 5001).
pub(crate) const NSID: [u8; 2] = [0, 3];

/// The cookie option (RFC 7873).
pub(crate) const COOKIE: [u8; 2] = [0, 10];

/// The option with the ID of the project whose guest asks; from the range for local use (RFC 6891 §9).
const PROJECT: [u8; 2] = 65_051_u16.to_be_bytes();

/// The first four octets of a query and its counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    pub(crate) id: [u8; 2],
    pub(crate) opcode: u8,
    pub(crate) recursion_desired: bool,
    pub(crate) questions: u16,
    skipped: u16,
    additional: u16,
}

/// EDNS of a query (RFC 6891).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Edns {
    pub(crate) payload: u16,
    pub(crate) version: u8,
    pub(crate) dnssec: bool,
    /// Whether the client asks for the server's name.
    pub(crate) nsid: bool,
    /// Where the data of the first cookie option begins and ends in the message.
    pub(crate) cookie: Option<(usize, usize)>,
}

/// A query, once it was read without a [`Fault`].
#[derive(Default)]
pub(crate) struct Query {
    pub(crate) name: Labels,
    pub(crate) rtype: u16,
    pub(crate) class: u16,
    /// Where the question ends in the message.
    pub(crate) question_end: usize,
    pub(crate) edns: Option<Edns>,
    pub(crate) has_tsig: bool,
    /// Where the data of the project option is in the message.
    pub(crate) project: Option<Range<usize>>,
}

/// Why a message is no query that we answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) rcode: Rcode,
    /// Where the question ends, if it could be read.
    pub(crate) question_end: Option<usize>,
    /// EDNS, if it could be read: who speaks it is answered with it (RFC 6891 §6.1.1).
    pub(crate) edns: Option<Edns>,
}

impl Header {
    /// `None`: too short, or a response.
    pub(crate) fn read(message: &[u8]) -> Option<Header> {
        let head = message.first_chunk::<HEADER>()?;
        let [id @ .., a, _, q0, q1, n0, n1, s0, s1, r0, r1] = *head;
        let count = |high, low| u16::from_be_bytes([high, low]);
        let header = Header {
            id,
            opcode: a >> 3 & 0xf,
            recursion_desired: a & 1 != 0,
            questions: count(q0, q1),
            skipped: count(n0, n1).saturating_add(count(s0, s1)),
            additional: count(r0, r1),
        };
        (a & 0x80 == 0).then_some(header)
    }
}

impl Query {
    /// Becomes the query in a message whose header was read already.
    pub(crate) fn read(&mut self, message: &[u8], header: Header) -> Result<(), Fault> {
        let has_question = header.questions == 1 && self.question(message).is_some();
        let question_end = has_question.then_some(self.question_end);
        // Without a question the records begin right after the header.
        let records = question_end.or_else(|| (header.questions == 0).then_some(HEADER));
        (self.edns, self.has_tsig) = (None, false);
        self.project = None;
        let read = records.ok_or(Broken).and_then(|at| find_edns(message, at, header, self));
        let fault = |rcode, edns| Err(Fault { rcode, question_end, edns });
        if header.opcode != 0 {
            return fault(Rcode::NOT_IMPLEMENTED, self.edns);
        }
        if read.is_err() || !has_question {
            return fault(Rcode::FORMAT_ERROR, self.edns);
        }
        Ok(())
    }

    fn question(&mut self, message: &[u8]) -> Option<()> {
        let end = self.name.read(message, HEADER, false)?;
        let [t0, t1, c0, c1] = *message.get(end..)?.first_chunk()?;
        (self.rtype, self.class) = (u16::from_be_bytes([t0, t1]), u16::from_be_bytes([c0, c1]));
        self.question_end = end + 4;
        Some(())
    }

    /// How many octets the reply may measure.
    pub(crate) fn reply_bytes(&self, transport: Transport) -> usize {
        let Transport::Udp { limit } = transport else { return usize::from(u16::MAX) };
        let client = self.edns.map_or(PLAIN_UDP_BYTES, |edns| edns.payload);
        usize::from(client.min(limit).max(PLAIN_UDP_BYTES))
    }
}

/// A message that ends within a record, or has a bad OPT record.
struct Broken;

/// Walks the records from `at`; finds the OPT record, of which there may be one.
fn find_edns(message: &[u8], at: usize, header: Header, query: &mut Query) -> Result<(), Broken> {
    let Query { edns, has_tsig, project, .. } = query;
    let mut at = at;
    // Every record takes octets of the message, which therefore bounds this, not the counts.
    for _ in 0..header.skipped {
        at = Record::read(message, at)?.end;
    }
    for _ in 0..header.additional {
        let record = Record::read(message, at)?;
        if record.rtype == rtype::OPT && (edns.is_some() || record.edns(message, edns, project).is_err()) {
            return Err(Broken);
        }
        *has_tsig |= record.rtype == rtype::TSIG;
        at = record.end;
    }
    Ok(())
}

/// A record of a query, as far as it is looked at.
struct Record {
    rooted: bool,
    rtype: u16,
    class: u16,
    ttl: [u8; 4],
    data: usize,
    end: usize,
}

impl Record {
    fn read(message: &[u8], at: usize) -> Result<Record, Broken> {
        let name_end = skip_name(message, at).ok_or(Broken)?;
        let head = message.get(name_end..).and_then(|rest| rest.first_chunk::<10>()).ok_or(Broken)?;
        let [t0, t1, c0, c1, ttl @ .., l0, l1] = *head;
        let data = name_end + head.len();
        let end = data + usize::from(u16::from_be_bytes([l0, l1]));
        if end > message.len() {
            return Err(Broken);
        }
        let (rtype, class) = (u16::from_be_bytes([t0, t1]), u16::from_be_bytes([c0, c1]));
        Ok(Record { rooted: name_end == at + 1, rtype, class, ttl, data, end })
    }

    fn edns(
        &self,
        message: &[u8],
        to: &mut Option<Edns>,
        project: &mut Option<Range<usize>>,
    ) -> Result<(), Broken> {
        let [_, version, flags, _] = self.ttl;
        if !self.rooted {
            return Err(Broken);
        }
        let edns =
            Edns { payload: self.class, version, dnssec: flags & 0x80 != 0, nsid: false, cookie: None };
        let mut options = message.get(self.data..self.end).ok_or(Broken)?;
        let edns = to.insert(edns);
        while let Some((&[c0, c1, l0, l1], rest)) = options.split_first_chunk::<4>() {
            options = rest.get(usize::from(u16::from_be_bytes([l0, l1]))..).ok_or(Broken)?;
            edns.nsid |= [c0, c1] == NSID;
            if [c0, c1] == PROJECT {
                *project = Some(self.end - rest.len()..self.end - options.len());
            }
            if [c0, c1] == COOKIE && edns.cookie.is_none() {
                edns.cookie = Some((self.end - rest.len(), self.end - options.len()));
            }
        }
        if options.is_empty() { Ok(()) } else { Err(Broken) }
    }
}

/// Where the name at `at` ends, without following it.
fn skip_name(message: &[u8], at: usize) -> Option<usize> {
    let mut at = at;
    for _ in 0..=crate::name::LABELS_MAX {
        let length = *message.get(at)?;
        match length {
            0 => return Some(at + 1),
            1..0x40 => at += 1 + usize::from(length),
            0xc0.. => return Some(at + 2),
            _ => return None,
        }
    }
    None
}
