//! Encrypts frames into packets and decrypts incoming ones. Rejects unauthenticated and replayed packets.

use std::{net::SocketAddr, time::Duration};

use bytes::BufMut as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use crate::{
    frame::{self, Body, Frame, HEAD_BYTES, PACKET_BYTES_MAX, Preamble},
    keyring::{KeyId, Keyring, NONCE_BYTES, TAG_BYTES},
    peers::{Admission, Peers, Session},
    wire::{Malformed, Reader},
};

/// The packet format version. Other versions are rejected as foreign.
const FORMAT: u8 = 1;

/// Why a packet was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PacketError {
    #[error("packet too large")]
    Oversized,
    /// The format version is unknown, or no key in the keyring decrypts the packet.
    #[error("not sealed with a key of this ring")]
    Foreign,
    #[error("replayed packet")]
    Replayed,
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The packet is from an unknown session and could be a replay. The sender must be challenged with
    /// `offer` and can then resend it.
    #[error("packet from an unverified session")]
    Unproven { from: SocketAddr, offer: u64 },
}

/// This node's encryption and replay protection state.
#[derive(Debug)]
pub(crate) struct Link {
    addr: SocketAddr,
    /// Version of this node's metadata, included in every packet.
    pub(crate) version: u32,
    pub(crate) keyring: Keyring,
    pub(crate) peers: Peers,
    session: Session,
    sent: u64,
    rng: StdRng,
}

impl Link {
    pub(crate) fn new(addr: SocketAddr, keyring: Keyring, seed: [u8; 32]) -> Self {
        let mut rng = StdRng::from_seed(seed);
        let mut session = [0; 16];
        rng.fill_bytes(&mut session);
        Self { addr, version: 0, keyring, peers: Peers::default(), session, sent: 0, rng }
    }

    /// Builds an encrypted packet for `to`. `records` must be encoded with `Record::put` and fit within
    /// [`frame::record_capacity`].
    pub(crate) fn seal(
        &mut self,
        now: Duration,
        to: SocketAddr,
        body: Body<'_>,
        records: &[u8],
    ) -> Option<Vec<u8>> {
        let (offer, echo) = self.peers.cookies(now, to, &mut self.rng);
        if let Body::Swim(swim) = body {
            self.peers.record_sent(to, swim);
        }
        self.seal_with(Preamble { from: self.addr, offer, echo, version: self.version }, body, records)
    }

    /// Builds a challenge for `to`. `echo` is the cookie that its packet offered.
    pub(crate) fn seal_challenge(&mut self, now: Duration, to: SocketAddr, echo: u64) -> Option<Vec<u8>> {
        let (offer, _) = self.peers.cookies(now, to, &mut self.rng);
        self.seal_with(Preamble { from: self.addr, offer, echo, version: self.version }, Body::Challenge, &[])
    }

    fn seal_with(&mut self, preamble: Preamble, body: Body<'_>, records: &[u8]) -> Option<Vec<u8>> {
        let mut packet = Vec::with_capacity(256);
        let nonce = self.nonce();
        packet.put_u8(FORMAT);
        packet.put_slice(&self.keyring.primary_id().0);
        packet.put_slice(&nonce);
        frame::put(&mut packet, &preamble, body, records);
        let (head, plaintext) = packet.split_at_mut(HEAD_BYTES);
        let tag = self.keyring.seal(&nonce, head, plaintext)?;
        packet.put_slice(&tag);
        debug_assert!(packet.len() <= PACKET_BYTES_MAX);
        Some(packet)
    }

    /// Returns a unique nonce: the random session ID followed by the packet counter.
    fn nonce(&mut self) -> [u8; NONCE_BYTES] {
        let mut nonce = [0; NONCE_BYTES];
        let (session, count) = nonce.split_at_mut(self.session.len());
        session.copy_from_slice(&self.session);
        count.copy_from_slice(&self.sent.to_be_bytes());
        self.sent += 1;
        nonce
    }

    /// Decrypts a packet into `plaintext`, decodes the frame and checks for replay.
    pub(crate) fn open<'a>(
        &mut self,
        now: Duration,
        packet: &[u8],
        plaintext: &'a mut Vec<u8>,
    ) -> Result<Frame<'a>, PacketError> {
        let (session, count) = self.decrypt(packet, plaintext)?;
        let frame = frame::read(plaintext)?;
        match self.peers.admit(now, &frame.preamble, (session, count), &mut self.rng) {
            Admission::Fresh => Ok(frame),
            Admission::Replayed => Err(PacketError::Replayed),
            Admission::Unproven => {
                Err(PacketError::Unproven { from: frame.preamble.from, offer: frame.preamble.offer })
            }
        }
    }

    fn decrypt(&self, packet: &[u8], plaintext: &mut Vec<u8>) -> Result<(Session, u64), PacketError> {
        if packet.len() > PACKET_BYTES_MAX {
            return Err(PacketError::Oversized);
        }
        let (head, sealed) = packet.split_at_checked(HEAD_BYTES).ok_or(PacketError::Foreign)?;
        let (ciphertext, tag) = sealed.split_last_chunk::<TAG_BYTES>().ok_or(PacketError::Foreign)?;
        let (key, nonce) =
            read_head(head).map_err(|_short| PacketError::Foreign)?.ok_or(PacketError::Foreign)?;
        plaintext.clear();
        plaintext.extend_from_slice(ciphertext);
        if !self.keyring.open(key, &nonce, head, plaintext, *tag) {
            return Err(PacketError::Foreign);
        }
        let mut nonce = Reader(&nonce);
        Ok((nonce.array()?, nonce.u64()?))
    }
}

/// Returns `None` for an unknown format version.
fn read_head(head: &[u8]) -> Result<Option<(KeyId, [u8; NONCE_BYTES])>, Malformed> {
    let mut reader = Reader(head);
    let format = reader.u8()?;
    let key_and_nonce = (KeyId(reader.array()?), reader.array()?);
    Ok((format == FORMAT).then_some(key_and_nonce))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::keyring::Key;

    const NOW: Duration = Duration::ZERO;

    fn link(port: u16, key: u8, seed: u8) -> Link {
        Link::new(([127, 0, 0, 1], port).into(), Keyring::new(Key::new([key; 32])), [seed; 32])
    }

    /// Opens a packet and returns its SWIM payload, or the name of any other body.
    fn open(link: &mut Link, packet: &[u8]) -> Result<Vec<u8>, PacketError> {
        let mut plaintext = Vec::new();
        link.open(NOW, packet, &mut plaintext).map(|frame| match frame.body {
            Body::Swim(swim) => swim.to_vec(),
            other => format!("{other:?}").into_bytes(),
        })
    }

    /// Sends a SWIM message, answering a challenge if there is one. Returns the accepted packet.
    fn handshake(from: &mut Link, to: &mut Link) -> Vec<u8> {
        let first = from.seal(NOW, to.addr, Body::Swim(b"ping"), &[]).unwrap();
        let Err(PacketError::Unproven { offer, .. }) = open(to, &first) else { return first };
        let challenge = to.seal_challenge(NOW, from.addr, offer).unwrap();
        assert_eq!(open(from, &challenge).unwrap(), b"Challenge");
        let message = from.peers.handle_challenge(to.addr).unwrap();
        let resent_packet = from.seal(NOW, to.addr, Body::Swim(&message), &[]).unwrap();
        assert_eq!(open(to, &resent_packet).unwrap(), b"ping");
        resent_packet
    }

    #[test]
    fn handshake_needs_one_challenge() {
        let mut a = link(1, 7, 1);
        let mut b = link(2, 7, 2);
        handshake(&mut a, &mut b);
        let ack = b.seal(NOW, a.addr, Body::Swim(b"ack"), &[]).unwrap();
        assert_eq!(open(&mut a, &ack).unwrap(), b"ack");
    }

    #[test]
    fn replay_is_rejected_in_session_and_after_either_side_restarts() {
        let mut a = link(1, 7, 1);
        let mut b = link(2, 7, 2);
        let recorded = handshake(&mut a, &mut b);
        assert_eq!(open(&mut b, &recorded), Err(PacketError::Replayed));
        handshake(&mut link(1, 7, 3), &mut b);
        assert!(matches!(open(&mut b, &recorded), Err(PacketError::Unproven { .. })));
        assert!(matches!(open(&mut link(2, 7, 4), &recorded), Err(PacketError::Unproven { .. })));
    }

    #[test]
    fn foreign_tampered_and_oversized_packets_are_rejected() {
        let mut a = link(1, 7, 1);
        let mut b = link(2, 8, 2);
        let packet = a.seal(NOW, b.addr, Body::MetadataRequest, &[]).unwrap();
        assert_eq!(open(&mut b, &packet), Err(PacketError::Foreign));
        assert_eq!(open(&mut b, &[0; PACKET_BYTES_MAX + 1]), Err(PacketError::Oversized));
        let mut c = link(3, 7, 3);
        for index in 0..packet.len() {
            let mut tampered = packet.clone();
            tampered[index] ^= 1;
            assert_eq!(open(&mut c, &tampered), Err(PacketError::Foreign), "byte {index}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
            prop_assert!(open(&mut link(1, 7, 1), &bytes).is_err());
        }

        #[test]
        fn packet_never_exceeds_size_limit(length in 0..=frame::SWIM_BYTES_MAX) {
            let mut link = Link::new("[::1]:1".parse().unwrap(), Keyring::new(Key::new([1; 32])), [0; 32]);
            let swim = vec![0; length];
            let records = vec![0; frame::record_capacity(&Body::Swim(&swim))];
            let packet = link.seal(NOW, "[::1]:2".parse().unwrap(), Body::Swim(&swim), &records).unwrap();
            prop_assert!(packet.len() <= PACKET_BYTES_MAX);
        }
    }
}
