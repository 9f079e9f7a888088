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

/// How long a router may take for its greeting.
const GREETED_WITHIN: Duration = Duration::from_secs(30);
/// Whoever proposes less means that the other side is never taken for dead.
const HOLD_TIME_S_MIN: u16 = 3;
/// While so much waits to be sent, no more addresses are put into words: they may have changed by then.
const OUTPUT_BYTES_MAX: usize = 16 << 10;

/// Who speaks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speaker {
    /// The autonomous system.
    pub asn: u32,
    /// Its number among all speakers of that system, which is written as an address.
    pub id: Ipv4Addr,
    /// Whoever hears nothing for so long takes the other side for dead. The less of both sides counts.
    pub hold_time_s: u16,
    /// Where routers send packets for addresses of IPv4: an address of the speaker in their network.
    pub next_hop_v4: Option<Ipv4Addr>,
    /// The same for IPv6.
    pub next_hop_v6: Option<Ipv6Addr>,
}

/// What another process needs to know to go on with a session over the same connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    speaker: Speaker,
    router_asn: u32,
    hold_time_s: u16,
    families: BTreeSet<Family>,
    has_four_byte_as: bool,
}

/// A session with a router. Times are counted from wherever its caller likes.
#[derive(Debug)]
pub struct Session {
    speaker: Speaker,
    router_asn: u32,
    stage: Stage,
    link_local: Option<Ipv6Addr>,
    end: Option<SessionEnd>,
    /// The beginning of the next message.
    input: Vec<u8>,
    output: Vec<u8>,
    hold_time_s: u16,
    /// What the router wants to know of.
    families: BTreeSet<Family>,
    has_four_byte_as: bool,
    heard: Duration,
    spoke: Duration,
    wanted: BTreeSet<IpAddr>,
    /// What the router knows when it has read everything.
    told: BTreeSet<IpAddr>,
    /// What it wants to be told once more. Until then, it goes by what it knows.
    again: BTreeSet<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    OpenSent,
    OpenConfirm,
    Established,
}

impl Session {
    /// Begins, right after the speaker has connected to a router of this autonomous system.
    pub fn new(speaker: Speaker, router_asn: u32, now: Duration) -> Self {
        let greeting = Open::new(speaker.asn, speaker.hold_time_s, speaker.id);
        Self {
            hold_time_s: speaker.hold_time_s,
            speaker,
            router_asn,
            stage: Stage::OpenSent,
            end: None,
            link_local: None,
            input: Vec::new(),
            output: message::open(&greeting),
            families: BTreeSet::new(),
            has_four_byte_as: false,
            heard: now,
            spoke: now,
            wanted: BTreeSet::new(),
            told: BTreeSet::new(),
            again: BTreeSet::new(),
        }
    }

    /// Goes on where another process has left a session, with addresses of which the router may know. `None`: that was another speaker, or
    /// another router.
    pub fn resume(
        speaker: Speaker,
        router_asn: u32,
        left: Handover,
        mut told: BTreeSet<IpAddr>,
        now: Duration,
    ) -> Option<Self> {
        let Handover { hold_time_s, families, has_four_byte_as, .. } = left;
        // A router that does not take a kind may end the session when it hears that such an address is gone.
        told.retain(|address| families.contains(&Family::of(*address)));
        (left.speaker == speaker && left.router_asn == router_asn).then(|| Self {
            stage: Stage::Established,
            // The other process may have been silent for a while.
            output: message::keepalive(),
            hold_time_s,
            families,
            has_four_byte_as,
            wanted: told.clone(),
            told,
            ..Self::new(speaker, router_asn, now)
        })
    }

    /// Adds a link-local address to IPv6 next hops, for a router on the same link (RFC 2545 §3).
    #[must_use]
    pub fn with_link_local(self, link_local: Option<Ipv6Addr>) -> Self {
        Self { link_local, ..self }
    }

    /// What another process needs to go on with the session. `None`: nobody can, since something is half said.
    pub fn hand_over(&self) -> Option<Handover> {
        let is_at_rest = self.is_established() && self.input.is_empty() && self.output.is_empty();
        is_at_rest.then(|| Handover {
            speaker: self.speaker.clone(),
            router_asn: self.router_asn,
            hold_time_s: self.hold_time_s,
            families: self.families.clone(),
            has_four_byte_as: self.has_four_byte_as,
        })
    }

    /// Has the router know these addresses and no others, as soon as it listens.
    pub fn announce(&mut self, addresses: &BTreeSet<IpAddr>) {
        self.wanted.clone_from(addresses);
        self.tell();
    }

    /// Takes what has arrived.
    pub fn receive(&mut self, data: &[u8], now: Duration) {
        let mut input = mem::take(&mut self.input);
        input.extend_from_slice(data);
        let mut rest = &input[..];
        while self.end.is_none() {
            match Message::read(rest) {
                Ok(Some((message, bytes))) => {
                    rest = rest.get(bytes..).unwrap_or_default();
                    self.hear(message, now);
                }
                Ok(None) => {
                    self.input = rest.to_vec();
                    break;
                }
                Err(refusal) => self.refuse(refusal),
            }
        }
        self.tell();
    }

    /// Does what is due by now. What has arrived until then is to be received before.
    pub fn tick(&mut self, now: Duration) {
        if self.end.is_some() {
            return;
        }
        let silence = now.saturating_sub(self.heard);
        if silence >= self.patience() {
            let notification = Notification::new(4, 0, &[]);
            return self.finish(SessionEnd::Silence(silence.as_secs()), &notification);
        }
        if self.stage != Stage::OpenSent && now >= self.spoke + self.patience() / 3 {
            self.spoke = now;
            // What waits there shows as well that this side lives.
            if self.output.is_empty() {
                self.output = message::keepalive();
            }
        }
    }

    /// When something is due.
    pub fn due(&self) -> Duration {
        let silence = self.heard + self.patience();
        if self.stage == Stage::OpenSent { silence } else { silence.min(self.spoke + self.patience() / 3) }
    }

    /// How long the router may be silent.
    fn patience(&self) -> Duration {
        match self.stage {
            Stage::OpenSent => GREETED_WITHIN,
            _ => Duration::from_secs(self.hold_time_s.into()),
        }
    }

    /// What is to be sent, also when the session is over.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// So much of it was sent.
    pub fn sent(&mut self, bytes: usize) {
        self.output.drain(..bytes.min(self.output.len()));
        self.tell();
    }

    /// Ends the session in order, and says why. The router sends no more clients from then on.
    pub fn close(&mut self, why: &str) {
        if self.end.is_none() {
            self.finish(SessionEnd::Closed, &Notification::shutdown(why));
        }
    }

    /// Whether the router listens.
    pub fn is_established(&self) -> bool {
        self.stage == Stage::Established && self.end.is_none()
    }

    /// Why the session is over, if it is.
    pub fn end(&self) -> Option<&SessionEnd> {
        self.end.as_ref()
    }

    /// Why a router that listens is not told all addresses, if that is so.
    pub fn gap(&self) -> Option<MissingCapability> {
        let is_wanted = |family: &Family| self.wanted.iter().any(|address| Family::of(*address) == *family);
        Family::ALL.into_iter().filter(is_wanted).find_map(|family| self.gap_of(family))
    }

    fn gap_of(&self, family: Family) -> Option<MissingCapability> {
        let has_next_hop = match family {
            Family::V4 => self.speaker.next_hop_v4.is_some(),
            Family::V6 => self.speaker.next_hop_v6.is_some(),
        };
        if !self.families.contains(&family) {
            return Some(MissingCapability::Untaken(family));
        }
        (!has_next_hop).then_some(MissingCapability::NoNextHop(family))
    }

    fn hear(&mut self, message: Message, now: Duration) {
        self.heard = now;
        match (self.stage, message) {
            (_, Message::Notification(why)) => self.end = Some(SessionEnd::Told(why)),
            (Stage::OpenSent, Message::Open(greeting)) => match self.meet(&greeting) {
                Ok(()) => {
                    (self.stage, self.spoke) = (Stage::OpenConfirm, now);
                    self.output.extend(message::keepalive());
                }
                Err((end, notification)) => self.finish(end, &notification),
            },
            (Stage::OpenConfirm, Message::Keepalive) => self.stage = Stage::Established,
            (Stage::Established, Message::Keepalive | Message::Update) => {}
            (Stage::Established, Message::RouteRefresh(family)) => self.repeat(family),
            (Stage::OpenSent, _) => self.refuse(Notification::new(5, 1, &[])),
            (Stage::OpenConfirm, _) => self.refuse(Notification::new(5, 2, &[])),
            (Stage::Established, Message::Open(_)) => self.refuse(Notification::new(5, 3, &[])),
        }
    }

    /// Learns who the router is, unless it is the wrong one.
    fn meet(&mut self, greeting: &Open) -> Result<(), (SessionEnd, Notification)> {
        let refusal = |subcode| Notification::new(2, subcode, &[]);
        let (found, expected) = (greeting.asn, self.router_asn);
        if found != expected {
            return Err((SessionEnd::OtherAs { found, expected }, refusal(2)));
        }
        if greeting.id.is_unspecified() || (greeting.id, found) == (self.speaker.id, self.speaker.asn) {
            return Err((
                SessionEnd::Unacceptable("the peer's router ID is zero or the same as ours"),
                refusal(3),
            ));
        }
        if greeting.hold_time_s < HOLD_TIME_S_MIN {
            let why = "the peer's hold time is too low to detect a failed node";
            return Err((SessionEnd::Unacceptable(why), refusal(6)));
        }
        self.hold_time_s = self.speaker.hold_time_s.min(greeting.hold_time_s);
        self.families.clone_from(&greeting.families);
        self.has_four_byte_as = greeting.has_four_byte_as;
        Ok(())
    }

    /// Tells everything of a kind again.
    fn repeat(&mut self, family: Option<Family>) {
        self.again.extend(self.told.iter().filter(|address| Some(Family::of(**address)) == family));
    }

    fn refuse(&mut self, refusal: Notification) {
        self.finish(SessionEnd::Nonsense(refusal.clone()), &refusal);
    }

    fn finish(&mut self, end: SessionEnd, last_word: &Notification) {
        self.end = Some(end);
        self.output.extend(message::notification(last_word));
    }

    /// Puts into words what the router does not know yet, as far as there is room.
    fn tell(&mut self) {
        while self.is_established() && self.output.len() < OUTPUT_BYTES_MAX {
            let Some(update) = self.next_update() else { return };
            self.output.extend(message::update(&update));
        }
    }

    /// First what is not here any more, so that no client is sent in vain.
    fn next_update(&mut self) -> Option<Vec<u8>> {
        for family in Family::ALL {
            let lost = self.lost(family);
            if !lost.is_empty() {
                for address in &lost {
                    self.told.remove(address);
                    self.again.remove(address);
                }
                return Some(update::withdrawal(family, &lost));
            }
        }
        let router = Router {
            asn: self.router_asn,
            link_local: self.link_local,
            has_four_byte_as: self.has_four_byte_as,
        };
        for family in Family::ALL {
            if self.gap_of(family).is_some() {
                continue;
            }
            let new = self.new_to_router(family);
            if let Some(announcement) = update::announcement(&self.speaker, router, &new) {
                for address in new {
                    self.told.insert(address);
                    self.again.remove(&address);
                }
                return Some(announcement);
            }
        }
        None
    }

    /// Some addresses of a kind that the router knows, and that are not here any more.
    fn lost(&self, family: Family) -> Vec<IpAddr> {
        let lost = self.told.difference(&self.wanted).filter(|address| Family::of(**address) == family);
        lost.take(ADDRESSES_MAX).copied().collect()
    }

    /// Some addresses of a kind that the router is still to be told.
    fn new_to_router(&self, family: Family) -> Vec<IpAddr> {
        let is_new = |address: &IpAddr| !self.told.contains(address) || self.again.contains(address);
        let new = self.wanted.iter().filter(|address| Family::of(**address) == family && is_new(address));
        new.take(ADDRESSES_MAX).copied().collect()
    }
}

#[cfg(test)]
mod tests;
