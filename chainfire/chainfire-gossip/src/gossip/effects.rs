//! Applies the effects that foca requests after each call.

use std::{net::SocketAddr, time::Duration};

use foca::{Header, Message, OwnedNotification as Note, Timer};

use super::{Gossip, Probe, timer_events::TimerEvent};
use crate::{
    event::Event,
    frame::Body,
    identity::Identity,
    outbox::{Outbox, Path},
};

impl Gossip {
    /// Applies the effects of a foca call. Packets for `reply_to` are sent on the TCP stream that is being
    /// handled.
    pub(super) fn apply_effects(
        &mut self,
        now: Duration,
        outcome: Result<(), foca::Error>,
        reply_to: Option<SocketAddr>,
        out: &mut Outbox,
    ) {
        self.record_swim_error(outcome);
        while let Some((delay, timer)) = self.effects.to_schedule() {
            self.schedule(now, delay, timer);
        }
        while let Some(notification) = self.effects.to_notify() {
            self.handle_notification(now, notification, reply_to, out);
        }
        self.update_gauges();
    }

    /// Schedules a foca timer. Failure detection timers are stretched while local health is poor.
    fn schedule(&mut self, now: Duration, delay: Duration, timer: Timer<Identity>) {
        let delay = match timer {
            Timer::ProbeRandomMember(_)
            | Timer::SendIndirectProbe { .. }
            | Timer::ChangeSuspectToDown { .. } => self.health.stretch(delay),
            _ => delay,
        };
        self.timers.schedule(now, delay, TimerEvent::Swim(timer));
    }

    fn handle_notification(
        &mut self,
        now: Duration,
        notification: Note<Identity>,
        reply_to: Option<SocketAddr>,
        out: &mut Outbox,
    ) {
        match notification {
            Note::DataSent(header) => self.transmit(now, &header, reply_to, out),
            Note::DataReceived(header) => self.record_ack(now, &header),
            Note::ProbeFailed(_, target) => self.probe_failed(target),
            Note::MemberUp(identity) => out.events.extend(self.roster.mark_up(identity)),
            Note::MemberDown(identity) => out.events.extend(self.roster.mark_down(identity)),
            Note::Rename(before, after) => self.handle_rename(before, after, out),
            Note::Rejoin(_) => self.broadcast_own_metadata(),
            // The join timer checks for an empty member list itself.
            Note::Active | Note::Idle | Note::Defunct => {}
        }
    }

    fn handle_rename(&mut self, old: Identity, new: Identity, out: &mut Outbox) {
        let is_up = self.swim.iter_members().any(|member| *member.id() == new);
        // If the old identity was down, foca reports the new one in a separate notification.
        let was_up = self.roster.get(old.node).is_some_and(crate::Member::is_active);
        let events: Vec<Event> = self.roster.replace_identity(old, new, is_up && was_up);
        out.events.extend(events);
    }

    fn transmit(
        &mut self,
        now: Duration,
        header: &Header<Identity>,
        reply_to: Option<SocketAddr>,
        out: &mut Outbox,
    ) {
        // foca queues the packet just before the `DataSent` notification.
        let Some((to, swim)) = self.effects.to_send() else { return };
        if header.src_incarnation > self.incarnation {
            // This node had to refute a suspicion, so a peer could not reach it.
            self.health.degrade(1);
        }
        self.incarnation = header.src_incarnation;
        if let Message::Ping(number) = header.message {
            let ping = swim.clone();
            self.probe =
                Some(Probe { target: to, number, sent_at: now, acked: false, received_any: false, ping });
        }
        let path = if reply_to == Some(to.addr) { Path::Stream } else { Path::Datagram };
        self.send(now, to.addr, path, Body::Swim(&swim), out);
    }

    fn record_ack(&mut self, now: Duration, header: &Header<Identity>) {
        let Some(probe) = self.probe.as_mut().filter(|probe| !probe.acked) else { return };
        let direct = match header.message {
            Message::Ack(number) if number == probe.number && header.src == probe.target => true,
            Message::ForwardedAck { origin, probe_number }
                if probe_number == probe.number && origin == probe.target =>
            {
                false
            }
            _ => return,
        };
        probe.acked = true;
        if direct {
            self.metrics.probe_seconds.observe(now.saturating_sub(probe.sent_at).as_secs_f64());
        }
        self.health.improve();
    }

    /// If no packet at all arrived during the probe, the fault is more likely local.
    fn probe_failed(&mut self, target: Identity) {
        self.metrics.probes_failed.inc();
        self.own_suspects.insert(target);
        if self.probe.as_ref().is_some_and(|probe| !probe.received_any) {
            self.health.degrade(1);
        }
    }

    fn update_gauges(&self) {
        self.metrics.unwellness.set(self.health.score().into());
        self.metrics.members.set(i64::try_from(self.swim.num_members() + 1).unwrap_or(i64::MAX));
    }
}
