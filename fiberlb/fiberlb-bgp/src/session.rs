//! The BGP session state machine (RFC 4271 §8, from the state OpenSent on).

use std::{
    collections::BTreeSet,
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    error::{MissingCapability, SessionEnd},
    family::Family,
    message::{self, Message},
    notification::Notification,
    open::Open,
    update::{self, ADDRESSES_MAX, Router},
};

/// How long to wait for the router's OPEN message.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The only lower value that a peer may propose is 0, which disables failure detection.
const HOLD_TIME_S_MIN: u16 = 3;
/// No further UPDATEs are encoded while this much output is pending, because the addresses may change before
/// they are sent.
const OUTPUT_BYTES_MAX: usize = 16 << 10;

/// The local speaker's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speaker {
    /// The local AS number.
    pub asn: u32,
    /// The BGP identifier, which must be unique within the AS.
    pub id: Ipv4Addr,
    /// The proposed hold time, after which a silent peer is considered dead. The lower of the two proposals
    /// applies.
    pub hold_time_s: u16,
    /// The next hop for IPv4 routes: the speaker's address on the router's network.
    pub next_hop_v4: Option<Ipv4Addr>,
    /// The next hop for IPv6 routes.
    pub next_hop_v6: Option<Ipv6Addr>,
}

/// The state that another process needs to resume a session on the same connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    speaker: Speaker,
    router_asn: u32,
    hold_time_s: u16,
    families: BTreeSet<Family>,
    has_four_byte_as: bool,
}

/// A session with a router. Times are durations since an epoch of the caller's choice.
#[derive(Debug)]
pub struct Session {
    speaker: Speaker,
    router_asn: u32,
    stage: Stage,
    link_local: Option<Ipv6Addr>,
    end: Option<SessionEnd>,
    /// A partially received message.
    input: Vec<u8>,
    output: Vec<u8>,
    hold_time_s: u16,
    /// The address families that the router accepts.
    families: BTreeSet<Family>,
    has_four_byte_as: bool,
    last_received_at: Duration,
    last_keepalive_at: Duration,
    desired: BTreeSet<IpAddr>,
    /// The routes that the router will have once it has read all the output.
    advertised: BTreeSet<IpAddr>,
    /// Routes to re-advertise after a ROUTE-REFRESH. The router keeps using them in the meantime.
    pending_refresh: BTreeSet<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    OpenSent,
    OpenConfirm,
    Established,
}

impl Session {
    /// Starts a session on a new connection to a router in `router_asn`, and queues the OPEN message.
    pub fn new(speaker: Speaker, router_asn: u32, now: Duration) -> Self {
        let open = Open::new(speaker.asn, speaker.hold_time_s, speaker.id);
        Self {
            hold_time_s: speaker.hold_time_s,
            speaker,
            router_asn,
            stage: Stage::OpenSent,
            end: None,
            link_local: None,
            input: Vec::new(),
            output: message::open(&open),
            families: BTreeSet::new(),
            has_four_byte_as: false,
            last_received_at: now,
            last_keepalive_at: now,
            desired: BTreeSet::new(),
            advertised: BTreeSet::new(),
            pending_refresh: BTreeSet::new(),
        }
    }

    /// Resumes a session that another process handed over. `advertised` holds the routes that the router may
    /// already have. Returns `None` if the handover is for a different speaker configuration or router AS.
    pub fn resume(
        speaker: Speaker,
        router_asn: u32,
        handover: Handover,
        mut advertised: BTreeSet<IpAddr>,
        now: Duration,
    ) -> Option<Self> {
        let Handover { hold_time_s, families, has_four_byte_as, .. } = handover;
        // A router may close the session if it receives a withdrawal for a family that it has not enabled.
        advertised.retain(|address| families.contains(&Family::of(*address)));
        (handover.speaker == speaker && handover.router_asn == router_asn).then(|| Self {
            stage: Stage::Established,
            // The other process may have been silent for a while.
            output: message::keepalive(),
            hold_time_s,
            families,
            has_four_byte_as,
            desired: advertised.clone(),
            advertised,
            ..Self::new(speaker, router_asn, now)
        })
    }

    /// Adds a link-local address to IPv6 next hops, for a router on the same link (RFC 2545 §3).
    #[must_use]
    pub fn with_link_local(self, link_local: Option<Ipv6Addr>) -> Self {
        Self { link_local, ..self }
    }

    /// Returns the state that another process needs to resume the session. Returns `None` if the session is
    /// not established, or has partial input or unsent output.
    pub fn hand_over(&self) -> Option<Handover> {
        let is_quiescent = self.is_established() && self.input.is_empty() && self.output.is_empty();
        is_quiescent.then(|| Handover {
            speaker: self.speaker.clone(),
            router_asn: self.router_asn,
            hold_time_s: self.hold_time_s,
            families: self.families.clone(),
            has_four_byte_as: self.has_four_byte_as,
        })
    }

    /// Replaces the set of addresses to advertise. UPDATEs are sent once the session is established.
    pub fn announce(&mut self, addresses: &BTreeSet<IpAddr>) {
        self.desired.clone_from(addresses);
        self.queue_updates();
    }

    /// Processes bytes received from the router.
    pub fn receive(&mut self, data: &[u8], now: Duration) {
        let mut input = mem::take(&mut self.input);
        input.extend_from_slice(data);
        let mut rest = &input[..];
        while self.end.is_none() {
            match Message::read(rest) {
                Ok(Some((message, bytes))) => {
                    rest = rest.get(bytes..).unwrap_or_default();
                    self.handle_message(message, now);
                }
                Ok(None) => {
                    self.input = rest.to_vec();
                    break;
                }
                Err(notification) => self.reject_message(notification),
            }
        }
        self.queue_updates();
    }

    /// Runs the hold and keepalive timers. Pass all pending input to [`receive`](Self::receive) first.
    pub fn tick(&mut self, now: Duration) {
        if self.end.is_some() {
            return;
        }
        let silence = now.saturating_sub(self.last_received_at);
        if silence >= self.hold_timeout() {
            let notification = Notification::new(4, 0, &[]);
            return self.finish(SessionEnd::Silence(silence.as_secs()), &notification);
        }
        if self.stage != Stage::OpenSent && now >= self.last_keepalive_at + self.hold_timeout() / 3 {
            self.last_keepalive_at = now;
            // Pending output also resets the peer's hold timer, so it makes a KEEPALIVE unnecessary.
            if self.output.is_empty() {
                self.output = message::keepalive();
            }
        }
    }

    /// The deadline for the next [`tick`](Self::tick).
    pub fn due(&self) -> Duration {
        let hold_deadline = self.last_received_at + self.hold_timeout();
        if self.stage == Stage::OpenSent {
            hold_deadline
        } else {
            hold_deadline.min(self.last_keepalive_at + self.hold_timeout() / 3)
        }
    }

    /// How long the router may be silent.
    fn hold_timeout(&self) -> Duration {
        match self.stage {
            Stage::OpenSent => OPEN_TIMEOUT,
            _ => Duration::from_secs(self.hold_time_s.into()),
        }
    }

    /// The bytes to send to the router. An ended session may still have output.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Removes `bytes` sent bytes from the output.
    pub fn sent(&mut self, bytes: usize) {
        self.output.drain(..bytes.min(self.output.len()));
        self.queue_updates();
    }

    /// Closes the session with an administrative shutdown that carries `reason`. The router then stops
    /// forwarding traffic to this node.
    pub fn close(&mut self, reason: &str) {
        if self.end.is_none() {
            self.finish(SessionEnd::Closed, &Notification::shutdown(reason));
        }
    }

    /// Whether the session is in the Established state.
    pub fn is_established(&self) -> bool {
        self.stage == Stage::Established && self.end.is_none()
    }

    /// The reason why the session ended, or `None` while it is alive.
    pub fn end(&self) -> Option<&SessionEnd> {
        self.end.as_ref()
    }

    /// The reason why an established session cannot advertise all desired addresses, if any.
    pub fn missing_capability(&self) -> Option<MissingCapability> {
        let is_desired = |family: &Family| self.desired.iter().any(|address| Family::of(*address) == *family);
        Family::ALL.into_iter().filter(is_desired).find_map(|family| self.missing_capability_for(family))
    }

    fn missing_capability_for(&self, family: Family) -> Option<MissingCapability> {
        let has_next_hop = match family {
            Family::V4 => self.speaker.next_hop_v4.is_some(),
            Family::V6 => self.speaker.next_hop_v6.is_some(),
        };
        if !self.families.contains(&family) {
            return Some(MissingCapability::Untaken(family));
        }
        (!has_next_hop).then_some(MissingCapability::NoNextHop(family))
    }

    fn handle_message(&mut self, message: Message, now: Duration) {
        self.last_received_at = now;
        match (self.stage, message) {
            (_, Message::Notification(reason)) => self.end = Some(SessionEnd::Told(reason)),
            (Stage::OpenSent, Message::Open(open)) => match self.negotiate(&open) {
                Ok(()) => {
                    self.stage = Stage::OpenConfirm;
                    self.last_keepalive_at = now;
                    self.output.extend(message::keepalive());
                }
                Err((end, notification)) => self.finish(end, &notification),
            },
            (Stage::OpenConfirm, Message::Keepalive) => self.stage = Stage::Established,
            (Stage::Established, Message::Keepalive | Message::Update) => {}
            (Stage::Established, Message::RouteRefresh(family)) => self.schedule_refresh(family),
            (Stage::OpenSent, _) => self.reject_message(Notification::new(5, 1, &[])),
            (Stage::OpenConfirm, _) => self.reject_message(Notification::new(5, 2, &[])),
            (Stage::Established, Message::Open(_)) => self.reject_message(Notification::new(5, 3, &[])),
        }
    }

    /// Validates the router's OPEN message and adopts the negotiated parameters.
    fn negotiate(&mut self, open: &Open) -> Result<(), (SessionEnd, Notification)> {
        let open_error = |subcode| Notification::new(2, subcode, &[]);
        let found = open.asn;
        let expected = self.router_asn;
        if found != expected {
            return Err((SessionEnd::OtherAs { found, expected }, open_error(2)));
        }
        if open.id.is_unspecified() || (open.id, found) == (self.speaker.id, self.speaker.asn) {
            return Err((
                SessionEnd::Unacceptable("the peer's router ID is zero or the same as ours"),
                open_error(3),
            ));
        }
        if open.hold_time_s < HOLD_TIME_S_MIN {
            let reason = "the peer's hold time is too low to detect a failed node";
            return Err((SessionEnd::Unacceptable(reason), open_error(6)));
        }
        self.hold_time_s = self.speaker.hold_time_s.min(open.hold_time_s);
        self.families.clone_from(&open.families);
        self.has_four_byte_as = open.has_four_byte_as;
        Ok(())
    }

    /// Schedules all routes of a family for re-advertisement.
    fn schedule_refresh(&mut self, family: Option<Family>) {
        self.pending_refresh
            .extend(self.advertised.iter().filter(|address| Some(Family::of(**address)) == family));
    }

    fn reject_message(&mut self, notification: Notification) {
        self.finish(SessionEnd::Nonsense(notification.clone()), &notification);
    }

    fn finish(&mut self, end: SessionEnd, notification: &Notification) {
        self.end = Some(end);
        self.output.extend(message::notification(notification));
    }

    /// Encodes pending UPDATEs until the output buffer is full.
    fn queue_updates(&mut self) {
        while self.is_established() && self.output.len() < OUTPUT_BYTES_MAX {
            let Some(update) = self.next_update() else { return };
            self.output.extend(message::update(&update));
        }
    }

    /// Withdrawals go first, so that traffic stops arriving for addresses that this node no longer serves.
    fn next_update(&mut self) -> Option<Vec<u8>> {
        for family in Family::ALL {
            let withdrawn = self.pending_withdrawals(family);
            if !withdrawn.is_empty() {
                for address in &withdrawn {
                    self.advertised.remove(address);
                    self.pending_refresh.remove(address);
                }
                return Some(update::withdrawal(family, &withdrawn));
            }
        }
        let router = Router {
            asn: self.router_asn,
            link_local: self.link_local,
            has_four_byte_as: self.has_four_byte_as,
        };
        for family in Family::ALL {
            if self.missing_capability_for(family).is_some() {
                continue;
            }
            let pending = self.pending_announcements(family);
            if let Some(announcement) = update::announcement(&self.speaker, router, &pending) {
                for address in pending {
                    self.advertised.insert(address);
                    self.pending_refresh.remove(&address);
                }
                return Some(announcement);
            }
        }
        None
    }

    /// The next batch of addresses that are advertised but no longer desired.
    fn pending_withdrawals(&self, family: Family) -> Vec<IpAddr> {
        let withdrawn =
            self.advertised.difference(&self.desired).filter(|address| Family::of(**address) == family);
        withdrawn.take(ADDRESSES_MAX).copied().collect()
    }

    /// The next batch of addresses that still need to be advertised.
    fn pending_announcements(&self, family: Family) -> Vec<IpAddr> {
        let is_new =
            |address: &IpAddr| !self.advertised.contains(address) || self.pending_refresh.contains(address);
        let pending =
            self.desired.iter().filter(|address| Family::of(**address) == family && is_new(address));
        pending.take(ADDRESSES_MAX).copied().collect()
    }
}

#[cfg(test)]
mod tests;
