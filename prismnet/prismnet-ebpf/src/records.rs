//! Flow log records from the eBPF program: starts, ends and denials.
//!
//! It waits in the kernel until somebody reads it, also while there is no process. What has no room there is counted.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use aya::{
    Ebpf,
    maps::{MapData, RingBuf},
};
use prismnet_fabric::{REASONS, Reason, rows::RuleNumber};

use crate::{Error, tables::failed};

/// Records that nobody has read yet.
pub struct Records(RingBuf<MapData>);

/// What a port has sent or got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// As they are on the wire: large ones that are cut later count by their parts.
    pub packets: u64,
    /// From the header of IP on.
    pub bytes: u64,
}

/// What has become of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Its first packet has passed.
    Began,
    /// It has been silent for long, or was closed.
    Ended,
    /// Packets of the same kind were dropped, within a second.
    Refused(Reason),
}

/// Something about a flow, as a port sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// What has happened.
    pub event: Event,
    /// The machine's end of the port.
    pub interface: u32,
    /// The port's address, and its port of TCP or UDP. Of a ping, one of them is its identifier.
    pub local: (IpAddr, u16),
    /// The other end. Unspecified: there were several.
    pub remote: (IpAddr, u16),
    /// A number of IANA's; 0: there were several.
    pub protocol: u8,
    /// The port has begun it.
    pub is_sent: bool,
    /// The rule that allows it; `None`: none was asked.
    pub rule: Option<RuleNumber>,
    /// When the flow began, by the machine's monotonic clock. No two flows between the same ends have the same.
    pub began: Duration,
    /// When this has happened. Of an end, when the last packet came, to the second.
    pub at: Duration,
    /// What the port has sent.
    pub sent: Traffic,
    /// What it has got.
    pub received: Traffic,
}

/// What is in them is the kernel's to show.
impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

impl Records {
    pub(crate) fn of(program: &mut Ebpf) -> Result<Option<Self>, Error> {
        let Some(map) = program.take_map("records") else { return Ok(None) };
        let records = RingBuf::<MapData>::try_from(map).map_err(|error| failed("records", error))?;
        Ok(Some(Self(records)))
    }

    /// The first one that nobody has read, which nobody reads again. `None`: there is none yet.
    pub fn read(&mut self) -> Option<Record> {
        loop {
            let item = self.0.next()?;
            if let Some(record) = record(&item) {
                return Some(record);
            }
        }
    }
}

/// As `struct record` in `bpf/layout.h` has it.
pub(crate) fn record(bytes: &[u8]) -> Option<Record> {
    let reason = || REASONS.get(usize::from(*bytes.get(45)?)).map(|(reason, _)| *reason);
    let event = match bytes.get(44)? {
        0 => Event::Began,
        1 => Event::Ended,
        _ => Event::Refused(reason()?),
    };
    let time = |at| Some(Duration::from_nanos(long(bytes, at)?));
    let traffic = |at| Some(Traffic { packets: long(bytes, at)?, bytes: long(bytes, at + 8)? });
    Some(Record {
        event,
        interface: u32::from_ne_bytes(part(bytes, 32)?),
        local: (address(bytes, 0)?, u16::from_be_bytes(part(bytes, 36)?)),
        remote: (address(bytes, 16)?, u16::from_be_bytes(part(bytes, 38)?)),
        protocol: *bytes.get(40)?,
        is_sent: *bytes.get(46)? != 0,
        rule: Some(long(bytes, 48)?).filter(|rule| *rule != 0),
        began: time(56)?,
        at: time(64)?,
        sent: traffic(72)?,
        received: traffic(88)?,
    })
}

/// Some bytes at an offset.
pub(crate) fn part<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<[u8; BYTES]> {
    bytes.get(at..at + BYTES)?.try_into().ok()
}

pub(crate) fn long(bytes: &[u8], at: usize) -> Option<u64> {
    part(bytes, at).map(u64::from_ne_bytes)
}

pub(crate) fn address(bytes: &[u8], at: usize) -> Option<IpAddr> {
    part::<16>(bytes, at).map(|octets| Ipv6Addr::from(octets).to_canonical())
}
