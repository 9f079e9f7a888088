//! Transaction signatures (RFC 8945), for both ends of an exchange. Truncated MACs and HMAC-MD5 are not
//! accepted.

use ring::hmac;

use crate::{
    Name,
    message::{Message, Rcode, Reader, Record, length_bytes},
    rtype,
};

/// The allowed clock difference, which also bounds replays.
const FUDGE_S: u16 = 300;
/// Maximum number of consecutive unsigned messages in a transfer (RFC 8945 §5.3.1).
const UNSIGNED_MAX: usize = 99;

/// A shared secret.
#[derive(Debug, Clone)]
pub struct Key {
    name: Name,
    algorithm: Name,
    secret: hmac::Key,
}

impl Key {
    /// Creates a key. Returns `None` unless the algorithm is `hmac-sha1`, `hmac-sha256`, `hmac-sha384` or
    /// `hmac-sha512`.
    pub fn new(name: Name, algorithm: &str, secret: &[u8]) -> Option<Key> {
        let hash = match algorithm {
            "hmac-sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            "hmac-sha256" => hmac::HMAC_SHA256,
            "hmac-sha384" => hmac::HMAC_SHA384,
            "hmac-sha512" => hmac::HMAC_SHA512,
            _ => return None,
        };
        Some(Key { name, algorithm: Name::parse(algorithm).ok()?, secret: hmac::Key::new(hash, secret) })
    }
}

/// A TSIG verification failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TsigError {
    /// No TSIG record, or a malformed one.
    #[error("the TSIG record is missing or malformed")]
    Malformed = 1,
    /// BADSIG.
    #[error("wrong TSIG secret (BADSIG)")]
    BadSig = 16,
    /// BADKEY.
    #[error("unknown TSIG key name or algorithm (BADKEY)")]
    BadKey = 17,
    /// BADTIME.
    #[error("the clocks differ by more than 5 minutes (BADTIME)")]
    BadTime = 18,
}

/// The fields of a TSIG record.
struct Tsig<'a> {
    key: &'a Name,
    algorithm: Name,
    time_s: u64,
    fudge_s: u16,
    mac: &'a [u8],
    original_id: u16,
    error: u16,
    other: &'a [u8],
}

impl<'a> Tsig<'a> {
    fn from_message(message: &'a Message) -> Option<Tsig<'a>> {
        let (_, record) =
            message.tsig.as_ref().filter(|(_, tsig)| (tsig.class, tsig.ttl) == (rtype::CLASS_ANY, 0))?;
        let mut reader = Reader::new(&record.data);
        Some(Tsig {
            key: &record.owner,
            algorithm: reader.name()?,
            time_s: u64::from(reader.u16()?) << 32 | u64::from(reader.u32()?),
            fudge_s: reader.u16()?,
            mac: reader.length_prefixed()?,
            original_id: reader.u16()?,
            error: reader.u16()?,
            other: reader.length_prefixed()?,
        })
    }

    fn timers(&self) -> [u8; 8] {
        (self.time_s << 16 | u64::from(self.fudge_s)).to_be_bytes()
    }

    fn trailer(&self) -> Vec<u8> {
        [&self.error.to_be_bytes()[..], &length_bytes(self.other.len()), self.other].concat()
    }

    fn append_to(&self, wire: &mut Vec<u8>) {
        let fields = [
            self.algorithm.as_wire(),
            &self.timers(),
            &length_bytes(self.mac.len()),
            self.mac,
            &self.original_id.to_be_bytes(),
            &self.trailer(),
        ];
        let data = fields.concat().into();
        Record { owner: self.key.clone(), rtype: rtype::TSIG, class: rtype::CLASS_ANY, ttl: 0, data }
            .write(None, wire);
        add_to_arcount(wire, 1);
    }
}

fn add_to_arcount(wire: &mut [u8], delta: i16) {
    if let Some(count) = wire.get_mut(10..).and_then(<[u8]>::first_chunk_mut) {
        *count = u16::from_be_bytes(*count).wrapping_add_signed(delta).to_be_bytes();
    }
}

/// The name of the key that a message claims to be signed with.
pub fn key_name(message: &Message) -> Option<&Name> {
    message.tsig.as_ref().map(|(_, record)| &record.owner)
}

/// One request and its responses. Each MAC covers the previous one.
#[derive(Debug)]
pub struct Session {
    key: Key,
    /// The previous MAC and the unsigned messages since.
    input: Vec<u8>,
    signed: usize,
    unsigned: usize,
}

impl Session {
    /// Begins an exchange as the client.
    pub fn new(key: Key) -> Session {
        Session { key, input: Vec::new(), signed: 0, unsigned: 0 }
    }

    /// Begins an exchange as the server. `key` is the key that [`key_name`] names, if it is known.
    ///
    /// # Errors
    /// If the request fails verification, returns the error and the encoded response to send.
    pub fn accept(
        key: Option<Key>,
        wire: &[u8],
        request: &Message,
        now_s: u64,
    ) -> Result<Session, (TsigError, Vec<u8>)> {
        let Some(tsig) = Tsig::from_message(request).filter(|tsig| tsig.error == 0) else {
            return Err((TsigError::Malformed, request.response(Rcode::FormErr).encode()));
        };
        let (error, session) = match key.map(Session::new) {
            None => (TsigError::BadKey, None),
            Some(mut session) => match session.verify(wire, request, now_s) {
                Ok(()) => return Ok(session),
                Err(error) => (error, Some(session)),
            },
        };
        let mut response = request.response(Rcode::NotAuth).encode();
        let tsig = Tsig { mac: &[], original_id: request.id, error: error as u16, other: &[], ..tsig };
        // Only a request with a valid MAC gets a signed response (RFC 8945 §5.3.2).
        match session.filter(|_| error == TsigError::BadTime) {
            Some(mut session) => {
                session.sign_with(&mut response, Tsig { other: &now_s.to_be_bytes()[2..], ..tsig })
            }
            None => tsig.append_to(&mut response),
        }
        Err((error, response))
    }

    /// The MAC of the last signed message. After [`Session::accept`], it identifies the request.
    pub fn last_mac(&self) -> &[u8] {
        Reader::new(&self.input).length_prefixed().unwrap_or_default()
    }

    /// The bytes that [`Session::sign`] adds.
    pub fn overhead(&self) -> usize {
        let Key { name, algorithm, secret } = &self.key;
        name.as_wire().len()
            + algorithm.as_wire().len()
            + secret.algorithm().digest_algorithm().output_len()
            + 26
    }

    /// Appends a TSIG record to the next outgoing message.
    pub fn sign(&mut self, wire: &mut Vec<u8>, now_s: u64) {
        let key = &self.key.name.clone();
        let algorithm = self.key.algorithm.clone();
        let original_id = Reader::new(wire).u16().unwrap_or(0);
        self.sign_with(
            wire,
            Tsig {
                key,
                algorithm,
                time_s: now_s,
                fudge_s: FUDGE_S,
                mac: &[],
                original_id,
                error: 0,
                other: &[],
            },
        );
    }

    fn sign_with(&mut self, wire: &mut Vec<u8>, tsig: Tsig<'_>) {
        let mac = hmac::sign(&self.key.secret, &self.mac_input(wire, &tsig));
        self.advance(mac.as_ref());
        Tsig { mac: mac.as_ref(), ..tsig }.append_to(wire);
    }

    /// Verifies the next incoming message, which was parsed from `wire`. Within a transfer it may be
    /// unsigned, so check [`Session::is_complete`] after the last one.
    ///
    /// # Errors
    /// If verification fails, or the peer reports a TSIG error.
    pub fn verify(&mut self, wire: &[u8], message: &Message, now_s: u64) -> Result<(), TsigError> {
        let Some((tsig_offset, _)) = message.tsig else {
            self.unsigned += 1;
            self.input.extend(wire);
            return if self.signed >= 2 && self.unsigned <= UNSIGNED_MAX {
                Ok(())
            } else {
                Err(TsigError::Malformed)
            };
        };
        let tsig = Tsig::from_message(message).ok_or(TsigError::Malformed)?;
        let peer_errors = [TsigError::BadSig, TsigError::BadKey, TsigError::BadTime];
        if let Some(error) = peer_errors.into_iter().find(|error| *error as u16 == tsig.error) {
            return Err(error);
        }
        if (tsig.key, &tsig.algorithm) != (&self.key.name, &self.key.algorithm) {
            return Err(TsigError::BadKey);
        }
        let mut original =
            [&tsig.original_id.to_be_bytes(), wire.get(2..tsig_offset).ok_or(TsigError::Malformed)?].concat();
        add_to_arcount(&mut original, -1);
        hmac::verify(&self.key.secret, &self.mac_input(&original, &tsig), tsig.mac)
            .or(Err(TsigError::BadSig))?;
        self.advance(tsig.mac);
        if now_s.abs_diff(tsig.time_s) > tsig.fudge_s.min(FUDGE_S).into() {
            Err(TsigError::BadTime)
        } else {
            Ok(())
        }
    }

    /// Whether a MAC covers every message so far.
    pub fn is_complete(&self) -> bool {
        self.unsigned == 0
    }

    /// RFC 8945 §4.3. After the first response, only the timers of the TSIG record are covered.
    fn mac_input(&self, message: &[u8], tsig: &Tsig<'_>) -> Vec<u8> {
        const CLASS_AND_TTL: &[u8] = &[0, 255, 0, 0, 0, 0];
        if self.signed >= 2 {
            return [&self.input, message, &tsig.timers()].concat();
        }
        let key = tsig.key.to_lowercase();
        let algorithm = tsig.algorithm.to_lowercase();
        [
            &self.input,
            message,
            key.as_wire(),
            CLASS_AND_TTL,
            algorithm.as_wire(),
            &tsig.timers(),
            &tsig.trailer(),
        ]
        .concat()
    }

    fn advance(&mut self, mac: &[u8]) {
        self.input = [&length_bytes(mac.len()), mac].concat();
        self.signed += 1;
        self.unsigned = 0;
    }
}
