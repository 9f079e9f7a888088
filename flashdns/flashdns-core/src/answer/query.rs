//! Parses a query's header, single question and EDNS record. Other records are skipped but must be
//! well-formed.

use std::ops::Range;

use super::{PLAIN_UDP_BYTES, Rcode, Transport};
use crate::{labels::Labels, rtype};

/// Size of the message header in octets (RFC 1035 §4.1.1).
pub(crate) const HEADER: usize = 12;

/// Size of an OPT record without options (RFC 6891 §6.1.2).
pub(crate) const OPT_BYTES: usize = 11;

/// The EDNS option that requests the server's identifier (RFC 5001).
pub(crate) const NSID: [u8; 2] = [0, 3];

/// The option that asks how long a copy of the zone may be served (RFC 7314).
pub(crate) const EXPIRE: [u8; 2] = [0, 9];

/// The cookie option (RFC 7873).
pub(crate) const COOKIE: [u8; 2] = [0, 10];

/// The EDNS option with the querying guest's project ID. The code is in the local-use range (RFC 6891 §9).
const PROJECT: [u8; 2] = 65_051_u16.to_be_bytes();

/// The ID, flags and section counts of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    pub(crate) id: [u8; 2],
    pub(crate) opcode: u8,
    pub(crate) recursion_desired: bool,
    pub(crate) questions: u16,
    /// Number of records in the answer and authority sections.
    skipped: u16,
    additional: u16,
}

/// The EDNS parameters of a query (RFC 6891).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Edns {
    pub(crate) payload: u16,
    pub(crate) version: u8,
    pub(crate) dnssec: bool,
    /// Whether the client requests the server's identifier.
    pub(crate) nsid: bool,
    /// Whether the client requests the zone's expiry time.
    pub(crate) expire: bool,
    /// Start and end offsets of the first cookie option's data in the message.
    pub(crate) cookie: Option<(usize, usize)>,
}

/// A parsed query. Valid only if parsing did not return a [`QueryError`].
#[derive(Default)]
pub(crate) struct Query {
    pub(crate) name: Labels,
    pub(crate) rtype: u16,
    pub(crate) class: u16,
    /// Offset of the end of the question in the message.
    pub(crate) question_end: usize,
    pub(crate) edns: Option<Edns>,
    pub(crate) has_tsig: bool,
    /// Byte range of the project option's data in the message.
    pub(crate) project: Option<Range<usize>>,
}

/// The error for a malformed query or an unsupported opcode.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueryError {
    pub(crate) rcode: Rcode,
    /// Offset of the end of the question, if it could be parsed.
    pub(crate) question_end: Option<usize>,
    /// The EDNS parameters, if they could be parsed. A query with EDNS gets a reply with EDNS (RFC 6891
    /// §6.1.1).
    pub(crate) edns: Option<Edns>,
}

impl Header {
    /// Parses the header. Returns `None` if the message is too short or is a response.
    pub(crate) fn read(message: &[u8]) -> Option<Header> {
        let head = message.first_chunk::<HEADER>()?;
        let [id @ .., flags, _, q0, q1, n0, n1, s0, s1, r0, r1] = *head;
        let count = |high, low| u16::from_be_bytes([high, low]);
        let header = Header {
            id,
            opcode: flags >> 3 & 0xf,
            recursion_desired: flags & 1 != 0,
            questions: count(q0, q1),
            skipped: count(n0, n1).saturating_add(count(s0, s1)),
            additional: count(r0, r1),
        };
        (flags & 0x80 == 0).then_some(header)
    }
}

impl Query {
    /// Parses the rest of `message` into `self`, given its header.
    pub(crate) fn read(&mut self, message: &[u8], header: Header) -> Result<(), QueryError> {
        let has_question = header.questions == 1 && self.read_question(message).is_some();
        let question_end = has_question.then_some(self.question_end);
        // Without a question the records begin right after the header.
        let records_start = question_end.or_else(|| (header.questions == 0).then_some(HEADER));
        self.edns = None;
        self.has_tsig = false;
        self.project = None;
        let records_result =
            records_start.ok_or(Malformed).and_then(|offset| find_edns(message, offset, header, self));
        let error = |rcode, edns| Err(QueryError { rcode, question_end, edns });
        if header.opcode != 0 {
            return error(Rcode::NOT_IMPLEMENTED, self.edns);
        }
        if records_result.is_err() || !has_question {
            return error(Rcode::FORMAT_ERROR, self.edns);
        }
        Ok(())
    }

    fn read_question(&mut self, message: &[u8]) -> Option<()> {
        let end = self.name.read(message, HEADER, false)?;
        let [t0, t1, c0, c1] = *message.get(end..)?.first_chunk()?;
        self.rtype = u16::from_be_bytes([t0, t1]);
        self.class = u16::from_be_bytes([c0, c1]);
        self.question_end = end + 4;
        Some(())
    }

    /// Returns the maximum size of the reply.
    pub(crate) fn reply_bytes_max(&self, transport: Transport) -> usize {
        let Transport::Udp { limit } = transport else { return usize::from(u16::MAX) };
        let client_limit = self.edns.map_or(PLAIN_UDP_BYTES, |edns| edns.payload);
        usize::from(client_limit.min(limit).max(PLAIN_UDP_BYTES))
    }
}

/// A message that ends within a record, or has a bad OPT record.
struct Malformed;

/// Scans the records from `offset` for OPT and TSIG. At most one OPT record is allowed.
fn find_edns(message: &[u8], offset: usize, header: Header, query: &mut Query) -> Result<(), Malformed> {
    let Query { edns, has_tsig, project, .. } = query;
    let mut offset = offset;
    // Every record consumes input, so the message length bounds these loops even if the counts are huge.
    for _ in 0..header.skipped {
        offset = Record::read(message, offset)?.end;
    }
    for _ in 0..header.additional {
        let record = Record::read(message, offset)?;
        if record.rtype == rtype::OPT && (edns.is_some() || record.read_edns(message, edns, project).is_err())
        {
            return Err(Malformed);
        }
        *has_tsig |= record.rtype == rtype::TSIG;
        offset = record.end;
    }
    Ok(())
}

/// The fields of a record that the query parser needs.
struct Record {
    owner_is_root: bool,
    rtype: u16,
    class: u16,
    ttl: [u8; 4],
    data_start: usize,
    end: usize,
}

impl Record {
    fn read(message: &[u8], offset: usize) -> Result<Record, Malformed> {
        let name_end = skip_name(message, offset).ok_or(Malformed)?;
        let head = message.get(name_end..).and_then(|rest| rest.first_chunk::<10>()).ok_or(Malformed)?;
        let [t0, t1, c0, c1, ttl @ .., l0, l1] = *head;
        let data_start = name_end + head.len();
        let end = data_start + usize::from(u16::from_be_bytes([l0, l1]));
        if end > message.len() {
            return Err(Malformed);
        }
        let rtype = u16::from_be_bytes([t0, t1]);
        let class = u16::from_be_bytes([c0, c1]);
        Ok(Record { owner_is_root: name_end == offset + 1, rtype, class, ttl, data_start, end })
    }

    fn read_edns(
        &self,
        message: &[u8],
        out: &mut Option<Edns>,
        project: &mut Option<Range<usize>>,
    ) -> Result<(), Malformed> {
        let [_, version, flags, _] = self.ttl;
        if !self.owner_is_root {
            return Err(Malformed);
        }
        let edns = Edns {
            payload: self.class,
            version,
            dnssec: flags & 0x80 != 0,
            nsid: false,
            expire: false,
            cookie: None,
        };
        let mut options = message.get(self.data_start..self.end).ok_or(Malformed)?;
        let edns = out.insert(edns);
        while let Some((&[c0, c1, l0, l1], rest)) = options.split_first_chunk::<4>() {
            options = rest.get(usize::from(u16::from_be_bytes([l0, l1]))..).ok_or(Malformed)?;
            edns.nsid |= [c0, c1] == NSID;
            edns.expire |= [c0, c1] == EXPIRE;
            if [c0, c1] == PROJECT {
                *project = Some(self.end - rest.len()..self.end - options.len());
            }
            if [c0, c1] == COOKIE && edns.cookie.is_none() {
                edns.cookie = Some((self.end - rest.len(), self.end - options.len()));
            }
        }
        if options.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}

/// Returns the end of the name at `offset`, without following compression pointers.
fn skip_name(message: &[u8], offset: usize) -> Option<usize> {
    let mut offset = offset;
    for _ in 0..=crate::name::LABELS_MAX {
        let length = *message.get(offset)?;
        match length {
            0 => return Some(offset + 1),
            1..0x40 => offset += 1 + usize::from(length),
            0xc0.. => return Some(offset + 2),
            _ => return None,
        }
    }
    None
}
