//! The core's outbox: its only way to cause side effects.

use std::net::SocketAddr;

use crate::event::Event;

/// The transport on which a packet arrived. Replies use the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// A UDP datagram.
    Datagram,
    /// A TCP stream, whichever side opened it.
    Stream,
}

/// An encrypted packet and its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The receiver.
    pub to: SocketAddr,
    /// The packet, at most [`PACKET_BYTES_MAX`](crate::PACKET_BYTES_MAX) long.
    pub bytes: Vec<u8>,
}

/// The side effects of a call into the core. The caller must drain it after each call.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Packets to send over UDP.
    pub packets: Vec<Packet>,
    /// Packets to send over a new TCP stream each. Pass responses to the core with [`Path::Stream`].
    pub dials: Vec<Packet>,
    /// Packets to write to the TCP stream on which the handled packet arrived.
    pub replies: Vec<Vec<u8>>,
    /// Membership events.
    pub events: Vec<Event>,
}
