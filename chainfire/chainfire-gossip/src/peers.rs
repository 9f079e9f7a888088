//! Per-peer replay protection.
//!
//! Each process picks a random session ID and numbers its packets. A sequence number is accepted once per
//! session. An unknown session could be a replay of an old one, so its first packet must echo a random cookie
//! that this node offered to the peer. Otherwise the peer is challenged and resends the packet with the
//! cookie. The cookie is replaced whenever a session is accepted.
//!
//! No timestamps are used, so clock skew does not matter.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use rand::{Rng, rngs::StdRng};

use crate::{frame::Preamble, window::Window};

/// Maximum number of tracked peers. The least recently seen one is evicted, and challenged if it returns.
const PEERS_MAX: usize = 4096;

/// A random ID for one run of a sender's process.
pub(crate) type Session = [u8; 16];

/// The replay protection state of one peer address.
#[derive(Debug)]
struct Peer {
    /// The cookie that the peer must echo to start a session.
    offer: u64,
    /// The peer's cookie, which this node echoes.
    echo: u64,
    session: Option<Session>,
    window: Window,
    last_seen_at: Duration,
    /// Whether the peer has responded, which shows that it accepted this node's session.
    established: bool,
    /// The last SWIM message, kept for resending after a challenge.
    last_message: Option<Vec<u8>>,
}

/// The result of the replay check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The packet is new.
    Fresh,
    /// The packet could be a replay, so its sender must be challenged.
    Unproven,
    /// The packet was already received.
    Replayed,
}

/// All peers, keyed by gossip address.
#[derive(Debug, Default)]
pub(crate) struct Peers(BTreeMap<SocketAddr, Peer>);

impl Peers {
    /// Checks an authenticated packet for replay.
    pub(crate) fn admit(
        &mut self,
        now: Duration,
        preamble: &Preamble,
        (session, sequence): (Session, u64),
        rng: &mut StdRng,
    ) -> Admission {
        let peer = self.peer(now, preamble.from, rng);
        if peer.session != Some(session) {
            if preamble.echo != peer.offer {
                return Admission::Unproven;
            }
            peer.session = Some(session);
            peer.window = Window::default();
            peer.offer = random_cookie(rng);
        }
        if !peer.window.accept(sequence) {
            return Admission::Replayed;
        }
        peer.echo = preamble.offer;
        peer.last_seen_at = now;
        Admission::Fresh
    }

    /// The offer and the echo for a packet to `to`.
    pub(crate) fn cookies(&mut self, now: Duration, to: SocketAddr, rng: &mut StdRng) -> (u64, u64) {
        let peer = self.peer(now, to, rng);
        (peer.offer, peer.echo)
    }

    /// Saves a message for resending, unless the session is already established.
    pub(crate) fn record_sent(&mut self, to: SocketAddr, swim: &[u8]) {
        if let Some(peer) = self.0.get_mut(&to).filter(|peer| !peer.established) {
            peer.last_message = Some(swim.to_vec());
        }
    }

    /// Records that the peer responded, so nothing needs to be resent.
    pub(crate) fn mark_established(&mut self, from: SocketAddr) {
        if let Some(peer) = self.0.get_mut(&from) {
            peer.established = true;
            peer.last_message = None;
        }
    }

    /// Records that the peer does not know this node's session. Returns the message to resend.
    pub(crate) fn handle_challenge(&mut self, from: SocketAddr) -> Option<Vec<u8>> {
        let peer = self.0.get_mut(&from)?;
        peer.established = false;
        peer.last_message.take()
    }

    fn peer(&mut self, now: Duration, addr: SocketAddr, rng: &mut StdRng) -> &mut Peer {
        if !self.0.contains_key(&addr) && self.0.len() >= PEERS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, peer)| peer.last_seen_at).map(|(addr, _)| *addr);
            oldest.into_iter().for_each(|addr| drop(self.0.remove(&addr)));
        }
        self.0.entry(addr).or_insert_with(|| Peer {
            offer: random_cookie(rng),
            echo: 0,
            session: None,
            window: Window::default(),
            last_seen_at: now,
            established: false,
            last_message: None,
        })
    }
}

/// Never returns 0, which means "no cookie".
fn random_cookie(rng: &mut StdRng) -> u64 {
    rng.next_u64().max(1)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    const NOW: Duration = Duration::ZERO;

    struct Fixture {
        peers: Peers,
        rng: StdRng,
        peer: SocketAddr,
    }

    impl Fixture {
        fn new() -> Self {
            let peer = "10.0.0.1:1".parse().unwrap();
            Self { peers: Peers::default(), rng: StdRng::from_seed([1; 32]), peer }
        }

        fn offer(&mut self) -> u64 {
            self.peers.cookies(NOW, self.peer, &mut self.rng).0
        }

        fn admit(&mut self, session: u8, sequence: u64, echo: u64) -> Admission {
            let preamble = Preamble { from: self.peer, offer: 9, echo, version: 0 };
            self.peers.admit(NOW, &preamble, ([session; 16], sequence), &mut self.rng)
        }
    }

    #[test]
    fn new_session_requires_current_cookie() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.admit(1, 0, 0), Admission::Unproven);
        let first = fixture.offer();
        assert_eq!(fixture.admit(1, 1, first), Admission::Fresh);
        assert_eq!(fixture.admit(1, 1, first), Admission::Replayed);
        assert_eq!(fixture.admit(1, 2, 0), Admission::Fresh, "a known session needs no cookie");
        assert_eq!(fixture.admit(2, 0, first), Admission::Unproven, "a cookie is valid for one session");
        let second = fixture.offer();
        assert_eq!(fixture.admit(2, 1, second), Admission::Fresh);
        assert_eq!(fixture.admit(1, 3, first), Admission::Unproven, "the previous session was replaced");
    }

    #[test]
    fn challenge_resends_last_message_once() {
        let mut fixture = Fixture::new();
        fixture.offer();
        fixture.peers.record_sent(fixture.peer, b"ping");
        assert_eq!(fixture.peers.handle_challenge(fixture.peer), Some(b"ping".to_vec()));
        assert_eq!(fixture.peers.handle_challenge(fixture.peer), None);
        fixture.peers.mark_established(fixture.peer);
        fixture.peers.record_sent(fixture.peer, b"ping");
        assert_eq!(
            fixture.peers.handle_challenge(fixture.peer),
            None,
            "nothing is saved for an established session"
        );
    }

    #[test]
    fn least_recently_seen_peer_is_evicted() {
        let mut fixture = Fixture::new();
        for index in 0..=PEERS_MAX {
            let addr = SocketAddr::from(([10, 1, 1, 1], u16::try_from(index).unwrap()));
            fixture.peers.cookies(Duration::from_secs(index as u64), addr, &mut fixture.rng);
        }
        assert_eq!(fixture.peers.0.len(), PEERS_MAX);
        assert!(!fixture.peers.0.contains_key(&SocketAddr::from(([10, 1, 1, 1], 0))));
    }
}
