//! Handles incoming packets.

use std::{net::SocketAddr, time::Duration};

use foca::{Member, Message, State};

use super::Gossip;
use crate::{
    codec,
    frame::{Body, Frame, Record},
    identity::Identity,
    link::PacketError,
    outbox::{Outbox, Path},
    wire::Reader,
};

/// Minimum interval between generation bumps triggered by peers. Without it, two nodes with the same ID would
/// outbid each other forever.
const GENERATION_BUMP_COOLDOWN: Duration = Duration::from_secs(1);

impl Gossip {
    /// Processes an incoming packet.
    pub fn receive(&mut self, now: Duration, packet: &[u8], path: Path, out: &mut Outbox) {
        self.detect_stall(now);
        let mut plaintext = std::mem::take(&mut self.scratch);
        match self.link.open(now, packet, &mut plaintext) {
            Ok(frame) => self.handle_frame(now, &frame, path, out),
            Err(error) => self.handle_rejected_packet(now, error, path, out),
        }
        self.scratch = plaintext;
        self.resume_parked_timers(now);
    }

    fn handle_rejected_packet(&mut self, now: Duration, error: PacketError, path: Path, out: &mut Outbox) {
        match error {
            PacketError::Oversized | PacketError::Malformed(_) => self.metrics.malformed.inc(),
            PacketError::Foreign => self.metrics.foreign.inc(),
            PacketError::Replayed => self.metrics.replayed.inc(),
            PacketError::Unproven { from, offer } => {
                let sealed = self.link.seal_challenge(now, from, offer);
                self.enqueue(from, path, sealed, out);
                self.metrics.challenged.inc()
            }
        };
    }

    fn handle_frame(&mut self, now: Duration, frame: &Frame<'_>, path: Path, out: &mut Outbox) {
        self.metrics.received.inc();
        self.probe.iter_mut().for_each(|probe| probe.received_any = true);
        let from = frame.preamble.from;
        match frame.body {
            Body::Challenge => self.resend_after_challenge(now, from, path, out),
            Body::Outdated(generation) => self.bump_generation(now, generation, out),
            Body::MetadataRequest => self.send_own_metadata(now, from, path, out),
            Body::Records => self.link.peers.mark_established(from),
            Body::Suspicion { generation, incarnation } => {
                self.refute(now, from, (generation, incarnation), out)
            }
            Body::Swim(swim) => self.handle_swim(now, frame, swim, path, out),
        }
        frame.records.iter().for_each(|record| self.merge_record(record, out));
    }

    fn resend_after_challenge(&mut self, now: Duration, to: SocketAddr, path: Path, out: &mut Outbox) {
        if let Some(message) = self.link.peers.handle_challenge(to) {
            self.send(now, to, path, Body::Swim(&message), out);
        }
    }

    fn send_own_metadata(&mut self, now: Duration, to: SocketAddr, path: Path, out: &mut Outbox) {
        let mut record = Vec::new();
        self.own_record.put(&mut record);
        let sealed = self.link.seal(now, to, Body::Records, &record);
        self.enqueue(to, path, sealed, out);
    }

    /// Refutes a suspicion and announces this node to the sender. Every message carries the new incarnation.
    fn refute(
        &mut self,
        now: Duration,
        from: SocketAddr,
        (generation, incarnation): (u64, u16),
        out: &mut Outbox,
    ) {
        let identity = *self.identity();
        if self.leaving {
            return;
        }
        if identity.generation == generation {
            let suspicion = std::iter::once(Member::new(identity, incarnation, State::Suspect));
            let result = self.swim.apply_many(suspicion, true, &mut self.effects);
            self.apply_effects(now, result, None, out);
        }
        self.announce(now, from, out);
    }

    fn merge_record(&mut self, record: &Record, out: &mut Outbox) {
        let (is_newer, event) = self.roster.merge_record(record);
        if is_newer {
            self.rumors.add(record, self.transmissions());
        }
        out.events.extend(event);
    }

    fn handle_swim(&mut self, now: Duration, frame: &Frame<'_>, swim: &[u8], path: Path, out: &mut Outbox) {
        let from = frame.preamble.from;
        let Ok(header) = codec::read_header(&mut Reader(swim)) else {
            self.metrics.malformed.inc();
            return;
        };
        if header.src.addr != from {
            self.metrics.malformed.inc();
            return;
        }
        if let Some(known_generation) = self.newer_generation(&header.src) {
            self.metrics.outdated.inc();
            self.send(now, from, path, Body::Outdated(known_generation), out);
            return;
        }
        self.link.peers.mark_established(from);
        if matches!(header.message, Message::Ack(_)) && path == Path::Stream {
            self.metrics.fallbacks_answered.inc();
        }
        let result = self.swim.handle_data(swim, &mut self.effects);
        let reply_to = (path == Path::Stream).then_some(from);
        self.apply_effects(now, result, reply_to, out);
        self.roster.record_advertised_version(&header.src, frame.preamble.version);
    }

    /// Returns the node's latest known generation if `identity` has an older one.
    fn newer_generation(&self, identity: &Identity) -> Option<u64> {
        let known_generation = self.roster.get(identity.node)?.identity.generation;
        (identity.generation < known_generation).then_some(known_generation)
    }

    /// Moves past `generation`, which a peer already knows for this node. This happens if the clock went
    /// backwards before a restart.
    pub(super) fn bump_generation(&mut self, now: Duration, generation: u64, out: &mut Outbox) {
        let in_cooldown =
            self.generation_bumped_at.is_some_and(|at| now.saturating_sub(at) < GENERATION_BUMP_COOLDOWN);
        if generation <= self.identity().generation || self.leaving || in_cooldown {
            return;
        }
        let Some(generation) = generation.checked_add(1) else { return };
        self.generation_bumped_at = Some(now);
        let new_identity = Identity { generation, ..*self.identity() };
        let result = self.swim.change_identity(new_identity, &mut self.effects);
        self.apply_effects(now, result, None, out);
        self.broadcast_own_metadata();
        self.join(now, out);
    }
}
