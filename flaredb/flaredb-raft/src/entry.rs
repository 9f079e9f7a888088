//! Log entries that are encoded once.
//!
//! An entry is held in its encoded form, the record: index, term and leader (8 bytes each, big-endian), a
//! kind byte and the body. The caller's task builds the record with an empty header, and the Raft core fills
//! the header in. The same bytes then go to the disk, the peers and the cache. The index comes first because
//! the log engine reads it from there.

use std::{fmt, io};

use bytes::{BufMut, Bytes, BytesMut};
use openraft::entry::{RaftEntry, RaftPayload};
use prost::Message as _;

use crate::{
    proto::v1,
    types::{CommittedLeaderId, LogId, Membership},
};

pub(crate) const HEADER_BYTES: usize = 25;
/// The largest accepted command. It fits the largest write batch, and any two commands fit in one peer
/// message.
pub(crate) const COMMAND_BYTES_MAX: usize = 16 << 20;

const KIND_OFFSET: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Blank = 0,
    Command = 1,
    Membership = 2,
}

/// A proposed command: a record whose header is still empty.
pub(crate) struct Command(BytesMut);

impl Command {
    pub(crate) fn new(body: &[u8]) -> Self {
        Self(new_record(Kind::Command, body))
    }
}

/// Commands that are proposed together. Each becomes an entry of its own.
#[derive(Debug)]
#[non_exhaustive]
pub struct CommandGroup(pub(crate) Vec<Command>);

impl CommandGroup {
    /// Encodes the messages directly into their log records, which share one allocation.
    pub fn encode(messages: &[impl prost::Message]) -> Self {
        let bytes = messages.iter().map(|message| HEADER_BYTES + message.encoded_len()).sum();
        let mut buffer = BytesMut::with_capacity(bytes);
        let encode = |message| {
            put_empty_header(&mut buffer, Kind::Command);
            prost::Message::encode_raw(message, &mut buffer);
            Command(buffer.split())
        };
        Self(messages.iter().map(encode).collect())
    }

    /// The size of each command.
    pub fn sizes(&self) -> impl ExactSizeIterator<Item = usize> {
        self.0.iter().map(|command| command.0.len() - HEADER_BYTES)
    }
}

fn new_record(kind: Kind, body: &[u8]) -> BytesMut {
    let mut record = BytesMut::with_capacity(HEADER_BYTES + body.len());
    put_empty_header(&mut record, kind);
    record.put_slice(body);
    record
}

fn put_empty_header(record: &mut BytesMut, kind: Kind) {
    record.put_bytes(0, KIND_OFFSET);
    record.put_u8(kind as u8);
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len() - HEADER_BYTES)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// An entry before the Raft core assigns its log ID.
#[derive(Debug)]
pub(crate) struct Payload {
    record: BytesMut,
    membership: Option<Membership>,
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.record.len() - HEADER_BYTES)
    }
}

impl RaftPayload for Payload {
    type D = Command;
    type Membership = Membership;

    fn blank() -> Self {
        Self { record: new_record(Kind::Blank, &[]), membership: None }
    }

    fn with_normal(self, data: Command) -> Self {
        Self { record: data.0, membership: None }
    }

    fn with_membership(self, membership: Membership) -> Self {
        let body = v1::Membership::from(&membership).encode_to_vec();
        Self { record: new_record(Kind::Membership, &body), membership: Some(membership) }
    }

    fn get_membership(&self) -> Option<Membership> {
        self.membership.clone()
    }
}

/// A log entry. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    log_id: LogId,
    record: Bytes,
}

impl Entry {
    /// Decodes a record. Rejects entry kinds that this version does not support.
    pub(crate) fn decode(record: Bytes) -> io::Result<Self> {
        if record.len() < HEADER_BYTES || record[KIND_OFFSET] > Kind::Membership as u8 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a log entry has no valid header"));
        }
        let leader = CommittedLeaderId { term: read_u64_be(&record, 8), node_id: read_u64_be(&record, 16) };
        let entry = Self { log_id: LogId::new(leader, read_u64_be(&record, 0)), record };
        entry.decode_membership()?;
        Ok(entry)
    }

    /// The bytes that are written to disk and sent to peers.
    pub(crate) fn record(&self) -> &Bytes {
        &self.record
    }

    /// Returns the proposed bytes, which are empty for blank and membership entries.
    pub(crate) fn command(&self) -> Bytes {
        match self.record[KIND_OFFSET] == Kind::Command as u8 {
            true => self.record.slice(HEADER_BYTES..),
            false => Bytes::new(),
        }
    }

    fn decode_membership(&self) -> io::Result<Option<Membership>> {
        if self.record[KIND_OFFSET] != Kind::Membership as u8 {
            return Ok(None);
        }
        let message = v1::Membership::decode(self.record.slice(HEADER_BYTES..)).map_err(io::Error::other)?;
        Membership::try_from(message).map(Some)
    }
}

fn read_u64_be(record: &[u8], offset: usize) -> u64 {
    record[offset..offset + 8].iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn fill_header(record: &mut [u8], log_id: &LogId) {
    record[..8].copy_from_slice(&log_id.index.to_be_bytes());
    record[8..16].copy_from_slice(&log_id.leader_id.term.to_be_bytes());
    record[16..KIND_OFFSET].copy_from_slice(&log_id.leader_id.node_id.to_be_bytes());
}

impl RaftEntry for Entry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, mut payload: Payload) -> Self {
        fill_header(&mut payload.record, &log_id);
        Self { log_id, record: payload.record.freeze() }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.log_id.leader_id, self.log_id.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        // Cannot fail: the record was either validated by `decode` or encoded from a membership.
        self.decode_membership().ok().flatten()
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:kind {}, {} bytes", self.log_id, self.record[KIND_OFFSET], self.record.len())
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::types::MemberNode;

    fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId { term, node_id }, index)
    }

    proptest! {
        #[test]
        fn command_record_round_trips(
            term: u64, node: u64, index: u64, body in prop::collection::vec(any::<u8>(), 0..300)
        ) {
            let entry = Entry::new(log_id(term, node, index), Payload::normal(Command::new(&body)));
            let decoded = Entry::decode(entry.record().clone()).unwrap();
            prop_assert_eq!(&decoded, &entry);
            prop_assert_eq!(decoded.command(), body);
            prop_assert_eq!(decoded.get_membership(), None);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            let _result = Entry::decode(Bytes::from(bytes));
        }
    }

    #[test]
    fn membership_record_round_trips() {
        let nodes: BTreeMap<u64, MemberNode> =
            (1..=4).map(|id| (id, MemberNode::new(format!("n{id}:1")))).collect();
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])];
        let membership = Membership::new(configs, nodes).unwrap();
        let entry = Entry::new(log_id(3, 1, 9), Payload::membership(membership.clone()));
        let decoded = Entry::decode(entry.record().clone()).unwrap();
        assert_eq!(decoded.get_membership(), Some(membership));
        assert!(decoded.command().is_empty());
    }
}
