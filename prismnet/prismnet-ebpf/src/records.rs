//! Flow log records from the eBPF program: starts, ends and denials.
//!
//! Records stay in a kernel ring buffer until they are read, even while no process runs. Records that do not
//! fit are counted as lost.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use aya::{
    Ebpf,
    maps::{Map, MapData, RingBuf},
};
use prismnet_fabric::{REASONS, Reason, rows::RuleNumber};

use crate::{Error, tables::table_error};

/// A reader of the flow log's ring buffer. Its file descriptor is readable while the buffer has records.
pub struct Records {
    map: MapData,
    /// The buffer's mapping in this process, which counts twice towards its resident memory.
    mapping: Option<RingBuf<MapData>>,
}

/// A flow's counters for one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Packets on the wire. A large packet that is segmented later counts once per segment.
    pub packets: u64,
    /// Bytes, counted from the IP header.
    pub bytes: u64,
}

/// The kind of a flow log record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The flow's first packet was allowed.
    Began,
    /// The flow timed out or was closed.
    Ended,
    /// Packets were dropped. Similar drops within a second share one record.
    Refused(Reason),
}

/// A flow log record, from one port's point of view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The kind of record.
    pub event: Event,
    /// The index of the port's host-side interface.
    pub interface: u32,
    /// The local address and TCP or UDP port. For a ping, the local or remote port holds the identifier.
    pub local: (IpAddr, u16),
    /// The remote address and port. Unspecified if the record aggregates several peers.
    pub remote: (IpAddr, u16),
    /// The IANA protocol number, or 0 if the record aggregates several protocols.
    pub protocol: u8,
    /// Whether the port initiated the flow.
    pub is_sent: bool,
    /// The rule that allowed the flow, or `None` if no rule was evaluated.
    pub rule: Option<RuleNumber>,
    /// The flow's start time on the node's monotonic clock. Unique among flows between the same endpoints.
    pub began: Duration,
    /// The event's time. For [`Event::Ended`], the time of the last packet, to the second.
    pub at: Duration,
    /// Traffic sent by the port.
    pub sent: Traffic,
    /// Traffic received by the port.
    pub received: Traffic,
}

/// Omits the buffer's contents, which are in the kernel.
impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

impl AsFd for Records {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.map.fd().as_fd()
    }
}

impl Records {
    pub(crate) fn from_program(program: &mut Ebpf) -> Result<Option<Self>, Error> {
        let Some(Map::RingBuf(map)) = program.take_map("records") else { return Ok(None) };
        // Report now if the buffer cannot be mapped, because `read` cannot.
        drop(map_buffer(&map)?);
        Ok(Some(Self { map, mapping: None }))
    }

    /// Consumes the oldest record. Returns `None` if the buffer is empty, or cannot be mapped at the moment.
    pub fn read(&mut self) -> Option<Record> {
        if self.mapping.is_none() {
            self.mapping = map_buffer(&self.map).ok();
        }
        let buffer = self.mapping.as_mut()?;
        loop {
            let item = buffer.next()?;
            if let Some(record) = parse_record(&item) {
                return Some(record);
            }
        }
    }

    /// Removes the buffer from this process's memory until the next [`Self::read`]. No record is lost.
    pub fn unmap(&mut self) {
        self.mapping = None;
    }
}

fn map_buffer(map: &MapData) -> Result<RingBuf<MapData>, Error> {
    let descriptor = map.fd().as_fd().try_clone_to_owned()?;
    let buffer = MapData::from_fd(descriptor).and_then(|map| RingBuf::try_from(Map::RingBuf(map)));
    buffer.map_err(|error| table_error("records", error))
}

/// Parses `struct record` of `bpf/layout.h`.
pub(crate) fn parse_record(bytes: &[u8]) -> Option<Record> {
    let reason = || REASONS.get(usize::from(*bytes.get(45)?)).map(|(reason, _)| *reason);
    let event = match bytes.get(44)? {
        0 => Event::Began,
        1 => Event::Ended,
        _ => Event::Refused(reason()?),
    };
    let time = |offset| Some(Duration::from_nanos(read_u64(bytes, offset)?));
    let traffic =
        |offset| Some(Traffic { packets: read_u64(bytes, offset)?, bytes: read_u64(bytes, offset + 8)? });
    Some(Record {
        event,
        interface: u32::from_ne_bytes(read_array(bytes, 32)?),
        local: (read_address(bytes, 0)?, u16::from_be_bytes(read_array(bytes, 36)?)),
        remote: (read_address(bytes, 16)?, u16::from_be_bytes(read_array(bytes, 38)?)),
        protocol: *bytes.get(40)?,
        is_sent: *bytes.get(46)? != 0,
        rule: Some(read_u64(bytes, 48)?).filter(|rule| *rule != 0),
        began: time(56)?,
        at: time(64)?,
        sent: traffic(72)?,
        received: traffic(88)?,
    })
}

pub(crate) fn read_array<const BYTES: usize>(bytes: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    bytes.get(offset..offset + BYTES)?.try_into().ok()
}

pub(crate) fn read_u64(bytes: &[u8], offset: usize) -> Option<u64> {
    read_array(bytes, offset).map(u64::from_ne_bytes)
}

pub(crate) fn read_address(bytes: &[u8], offset: usize) -> Option<IpAddr> {
    read_array::<16>(bytes, offset).map(|octets| Ipv6Addr::from(octets).to_canonical())
}
