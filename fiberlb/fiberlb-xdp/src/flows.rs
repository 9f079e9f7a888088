//! Decides from the program's flow table whether clients still depend on it.

use std::io;

use nix::time::{ClockId, clock_gettime};

/// `struct flow_key` and `struct flow` of `bpf/layout.h`.
pub(crate) type FlowKey = [u8; 40];
pub(crate) type FlowValue = [u8; 84];

const PROTOCOL_OFFSET: usize = 36;
const TCP: u8 = 6;
const TO_CLIENT: u8 = 1;
const ESTABLISHED: u8 = 1;
const CLIENT_FIN: u8 = 2;
const MEMBER_FIN: u8 = 4;
const RST: u8 = 8;
/// About a day. The table keeps a connection whose ends have both vanished.
const CONNECTION_IDLE_TICKS: u32 = 80_000;
/// About a minute, for a connection that is opening or half closed.
const TRANSIENT_IDLE_TICKS: u32 = 60;

/// The most lasting kind of traffic that the program forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Activity {
    /// No flow is alive.
    Idle,
    /// UDP flows, and TCP connections that are opening or closing.
    Transient,
    /// An established TCP connection.
    Connected,
}

/// The program's `current_tick`.
pub(crate) fn current_tick() -> io::Result<u32> {
    let now = std::time::Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    u32::try_from(now.as_nanos() >> 30).map_err(io::Error::other)
}

pub(crate) fn activity(key: &FlowKey, value: &FlowValue, tick: u32) -> Activity {
    let [.., tick_0, tick_1, tick_2, tick_3, timeout_0, timeout_1, kind, flags] = *value;
    let idle_ticks = tick.saturating_sub(u32::from_ne_bytes([tick_0, tick_1, tick_2, tick_3]));
    let is_closed = flags & RST != 0 || flags & (CLIENT_FIN | MEMBER_FIN) == CLIENT_FIN | MEMBER_FIN;
    let (activity, idle_ticks_max) = if key[PROTOCOL_OFFSET] != TCP {
        (Activity::Transient, u16::from_ne_bytes([timeout_0, timeout_1]).into())
    } else if flags == ESTABLISHED {
        (Activity::Connected, CONNECTION_IDLE_TICKS)
    } else {
        (Activity::Transient, TRANSIENT_IDLE_TICKS)
    };
    // The client's direction has the connection's state.
    let is_reply = kind == TO_CLIENT && key[PROTOCOL_OFFSET] == TCP;
    if is_closed || is_reply || idle_ticks > idle_ticks_max { Activity::Idle } else { activity }
}
