//! Timer handlers.

use std::{collections::BTreeSet, time::Duration};

use foca::{State, Timer};
use rand::seq::IndexedRandom as _;

use super::Gossip;
use crate::{
    frame::Body,
    identity::Identity,
    outbox::{Outbox, Packet, Path},
};

/// A timer event.
#[derive(Debug)]
pub(super) enum TimerEvent {
    Swim(Timer<Identity>),
    /// Check suspicions and request missing metadata.
    Tick,
    Join,
}

impl Gossip {
    /// When [`wake`](Gossip::wake) is next due. Calling it earlier is harmless.
    pub fn wake_at(&self) -> Option<Duration> {
        self.timers.next_at()
    }

    /// Handles all expired timers.
    pub fn wake(&mut self, now: Duration, out: &mut Outbox) {
        self.detect_stall(now);
        while let Some(event) = self.timers.pop_due(now) {
            match event {
                TimerEvent::Swim(Timer::PeriodicGossip(_)) if self.is_quiet() => {
                    self.parked_timers.push(event)
                }
                TimerEvent::Swim(timer) => self.swim_timer(now, timer, out),
                TimerEvent::Tick => {
                    self.tick(now, out);
                    match self.is_quiet() {
                        true => self.parked_timers.push(event),
                        false => self.timers.schedule(now, self.config.gossip_period, event),
                    }
                }
                TimerEvent::Join => {
                    self.timers.schedule(now, self.config.join_period, TimerEvent::Join);
                    self.join(now, out);
                    // A parked tick still has to drop the members that foca has forgotten.
                    if self.parked_timers.iter().any(|event| matches!(event, TimerEvent::Tick)) {
                        self.tick(now, out);
                    }
                }
            }
        }
        self.resume_parked_timers(now);
    }

    /// Whether there is no update to spread, no suspicion to follow and no metadata to request.
    fn is_quiet(&self) -> bool {
        let has_updates = self.swim.updates_backlog() > 0 && self.swim.num_members() > 0;
        let has_suspects = !self.suspected_since.is_empty()
            || !self.own_suspects.is_empty()
            || self.swim.iter_membership_state().any(|member| member.state() == State::Suspect);
        !(self.leaving || has_updates || has_suspects || self.roster.lacks_metadata())
    }

    /// Restarts the parked timers if they have work. Half a period is the mean wait for a running timer.
    pub(super) fn resume_parked_timers(&mut self, now: Duration) {
        if !self.parked_timers.is_empty() && !self.is_quiet() {
            for event in self.parked_timers.drain(..) {
                self.timers.schedule(now, self.config.gossip_period / 2, event);
            }
        }
    }

    /// Detects a stall of this process, so that acks missed during it do not count against other nodes.
    pub(super) fn detect_stall(&mut self, now: Duration) {
        let threshold = self.config.probe_timeout;
        if let Some(delay) = self.timers.detect_stall(now, threshold, threshold) {
            let periods = delay.as_millis() / self.config.probe_period.as_millis().max(1);
            self.health.degrade(u32::try_from(periods).unwrap_or(u32::MAX).saturating_add(1));
            self.metrics.stalls.inc();
        }
    }

    fn swim_timer(&mut self, now: Duration, timer: Timer<Identity>, out: &mut Outbox) {
        if let Timer::SendIndirectProbe { probed_id, .. } = &timer {
            self.probe_over_tcp(now, *probed_id, out);
        }
        let result = self.swim.handle_timer(timer, &mut self.effects);
        self.apply_effects(now, result, None, out);
    }

    /// Probes a target over TCP, alongside the indirect probes, after it failed to ack over UDP.
    fn probe_over_tcp(&mut self, now: Duration, target: Identity, out: &mut Outbox) {
        let is_pending = |probe: &&super::Probe| probe.target == target && !probe.acked;
        let Some(ping) = self.probe.as_ref().filter(is_pending).map(|probe| probe.ping.clone()) else {
            return;
        };
        let Some(bytes) = self.link.seal(now, target.addr, Body::Swim(&ping), &[]) else { return };
        self.metrics.fallbacks.inc();
        out.dials.push(Packet { to: target.addr, bytes });
    }

    fn tick(&mut self, now: Duration, out: &mut Outbox) {
        if self.leaving {
            let result = self.swim.gossip(&mut self.effects);
            self.apply_effects(now, result, None, out);
            return;
        }
        let suspects = self.suspects();
        self.scan(&suspects, out);
        self.notify_suspects(now, &suspects, out);
        self.rescale();
        for addr in self.roster.due_metadata_requests(now) {
            self.send(now, addr, Path::Datagram, Body::MetadataRequest, out);
        }
    }

    /// The suspected members and their incarnations.
    pub(super) fn suspects(&self) -> BTreeSet<(Identity, u16)> {
        let suspects = self.swim.iter_membership_state().filter(|member| member.state() == State::Suspect);
        suspects.map(|member| (*member.id(), member.incarnation())).collect()
    }

    fn scan(&mut self, suspects: &BTreeSet<(Identity, u16)>, out: &mut Outbox) {
        let suspected = suspects.iter().map(|(identity, _)| *identity).collect::<BTreeSet<_>>();
        let is_known = |addr| self.swim.iter_membership_state().any(|member| member.id().addr == addr);
        out.events.extend(self.roster.scan(&suspected, is_known));
    }

    /// Notifies this node's suspects directly, in case gossip does not reach them (Lifeguard's buddy system,
    /// §3.3).
    ///
    /// In foca only the node that raised a suspicion ends it, and that update can be lost. So this node
    /// adopts another node's overdue suspicion, and declares the member down if it is still not refuted.
    pub(super) fn notify_suspects(
        &mut self,
        now: Duration,
        suspects: &BTreeSet<(Identity, u16)>,
        out: &mut Outbox,
    ) {
        let active_time = self.timers.active_time(now);
        self.suspected_since.retain(|suspect, _| suspects.contains(suspect));
        self.own_suspects.retain(|identity| suspects.iter().any(|(suspect, _)| suspect == identity));
        let suspicion_timeout =
            self.health.stretch(self.config.suspicion_timeout(self.swim.num_members() + 1));
        for (identity, incarnation) in suspects {
            let since = self.suspected_since.entry((*identity, *incarnation)).or_insert(active_time);
            let open_for = active_time.saturating_sub(*since);
            if open_for >= suspicion_timeout * 3 {
                self.declare_down(now, *identity, *incarnation, out);
            } else if open_for >= suspicion_timeout * 3 / 2 || self.own_suspects.contains(identity) {
                let generation = identity.generation;
                let incarnation = *incarnation;
                self.send(
                    now,
                    identity.addr,
                    Path::Datagram,
                    Body::Suspicion { generation, incarnation },
                    out,
                );
            }
        }
    }

    fn declare_down(&mut self, now: Duration, identity: Identity, incarnation: u16, out: &mut Outbox) {
        let down = std::iter::once(foca::Member::new(identity, incarnation, State::Down));
        let result = self.swim.apply_many(down, true, &mut self.effects);
        self.apply_effects(now, result, None, out);
    }

    /// Adapts foca to the cluster size: larger clusters need a longer suspicion timeout and more
    /// retransmissions.
    fn rescale(&mut self) {
        let nodes = self.swim.num_members() + 1;
        if nodes.ilog2() != self.scale {
            self.scale = nodes.ilog2();
            let result = self.swim.set_config(self.config.foca_config(nodes));
            self.record_swim_error(result);
        }
    }

    /// A node without members announces itself to all seeds repeatedly, because packets can be lost. A joined
    /// node occasionally announces itself to a seed that is not a member, so that two halves of a cluster
    /// merge.
    pub(super) fn join(&mut self, now: Duration, out: &mut Outbox) {
        if self.leaving {
            return;
        }
        if self.swim.num_members() == 0 {
            self.seeded_at = now;
            self.seeds.clone().into_iter().for_each(|seed| self.announce(now, seed, out));
        } else if now.saturating_sub(self.seeded_at) >= self.config.seed_period {
            self.seeded_at = now;
            self.announce_to_missing(now, out);
        }
    }

    fn announce_to_missing(&mut self, now: Duration, out: &mut Outbox) {
        let member_addrs = self.swim.iter_members().map(|member| member.id().addr).collect::<BTreeSet<_>>();
        let missing =
            self.seeds.iter().filter(|seed| !member_addrs.contains(seed)).copied().collect::<Vec<_>>();
        if let Some(seed) = missing.choose(&mut self.rng) {
            self.announce(now, *seed, out);
        }
    }

    pub(super) fn announce(&mut self, now: Duration, to: std::net::SocketAddr, out: &mut Outbox) {
        let result = self.swim.announce(Identity::unknown(to), &mut self.effects);
        self.apply_effects(now, result, None, out);
    }
}
