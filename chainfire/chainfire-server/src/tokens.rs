//! Auth tokens, issued after password authentication.
//!
//! A token holds the user name, the issue time and an HMAC over them. The key is in the replicated store, so
//! every node accepts every token. A token is valid for its TTL after being issued, and on each node for the
//! same TTL after each use there. Changing the password or deleting the user invalidates it immediately. The
//! key is rotated periodically, and the second rotation also invalidates the token.
//!
//! Headers allow only visible ASCII, so other user names are hex-encoded, which is marked by a suffix on the
//! timestamp.

mod uses;

use std::{
    borrow::Cow,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use chainfire_store::{
    Auth,
    internal::{Caller, TokenKey, command::Request},
};
use parking_lot::Mutex;
use ring::hmac;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::uses::{Nonce, Uses};
use crate::api::Api;

/// Length of a signing key.
const KEY_BYTES: usize = 32;
/// A token stays valid for at most one to two of these intervals, however often it is used.
const KEY_ROTATION_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Generates a random signing key.
pub(crate) fn new_key() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; KEY_BYTES]>())
}

/// Suffix of the timestamp in a token with a hex-encoded user name.
const HEX_NAME_SUFFIX: &str = "x";

/// A parsed token.
struct Token<'t> {
    nonce: &'t str,
    /// The issue time, by the issuing node's clock.
    issued_ms: &'t str,
    signature: &'t str,
    user: Cow<'t, str>,
}

impl<'t> Token<'t> {
    fn parse(token: &'t str) -> Option<Self> {
        let mut parts = token.splitn(4, '.');
        let mut part = || parts.next();
        let nonce = part()?;
        let time = part()?;
        let signature = part()?;
        let name = part()?;
        let (issued_ms, user) = match time.strip_suffix(HEX_NAME_SUFFIX) {
            Some(time) => (time, String::from_utf8(unhex(name)?).ok()?.into()),
            None => (time, name.into()),
        };
        Some(Self { nonce, issued_ms, signature, user })
    }

    fn encode(&self) -> String {
        let Self { nonce, issued_ms, signature, user } = self;
        // Some servers strip trailing spaces from headers.
        match user.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && !user.ends_with(' ') {
            true => format!("{nonce}.{issued_ms}.{signature}.{user}"),
            false => format!("{nonce}.{issued_ms}{HEX_NAME_SUFFIX}.{signature}.{}", hex(user.as_bytes())),
        }
    }

    /// The signed data. It includes the password hash, so changing the password or recreating the user
    /// invalidates the token.
    fn message(&self, auth: &Auth) -> Option<Vec<u8>> {
        let password = auth.password_hash(&self.user)?;
        Some([self.nonce, "\0", self.issued_ms, "\0", &self.user, "\0", password].concat().into_bytes())
    }

    fn has_valid_signature(&self, auth: &Auth) -> bool {
        let Some((signature, message)) = unhex(self.signature).zip(self.message(auth)) else { return false };
        let verifies =
            |key: &Bytes| hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), &message, &signature).is_ok();
        auth.token_keys().iter().any(verifies)
    }
}

/// Issues a token for an authenticated user. Returns `None` if there is no signing key or password hash.
pub(crate) fn issue(auth: &Auth, user: &str) -> Option<String> {
    let nonce = hex(&rand::random::<Nonce>());
    let issued_ms = wall_clock().as_millis().to_string();
    let token = Token { nonce: &nonce, issued_ms: &issued_ms, signature: "", user: user.into() };
    let signature = hex(sign(auth.token_keys().first()?, &token.message(auth)?).as_ref());
    Some(Token { signature: &signature, ..token }.encode())
}

/// Validates tokens and tracks their expiry on this node.
#[derive(Debug)]
pub(crate) struct Tokens {
    lifetime: Duration,
    start: Instant,
    uses: Mutex<Uses>,
}

impl Tokens {
    /// Tokens expire `lifetime` after being issued or last used.
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { lifetime, start: Instant::now(), uses: Mutex::default() }
    }

    /// Returns the token's user and extends its lifetime. Returns `None` if it is invalid or expired.
    pub(crate) fn validate(&self, auth: &Auth, token: &str) -> Option<String> {
        let token = Token::parse(token).filter(|token| token.has_valid_signature(auth))?;
        let nonce = Nonce::try_from(unhex(token.nonce)?).ok()?;
        // If the issuer's clock is ahead, the age is zero.
        let age = wall_clock().saturating_sub(Duration::from_millis(token.issued_ms.parse().ok()?));
        let mut uses = self.uses.lock();
        uses.extend(nonce, age, self.lifetime, self.start.elapsed()).then(|| token.user.into_owned())
    }
}

fn wall_clock() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn sign(key: &[u8], message: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text
        .chars()
        .map(|digit| digit.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
        .collect::<Option<_>>()?;
    digits.chunks(2).map(|pair| Some(pair.first()? << 4 | pair.get(1)?)).collect()
}

/// Rotates the signing key periodically while this node is the leader.
pub(crate) async fn rotate_keys(api: Api) {
    let mut tick = interval(KEY_ROTATION_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes immediately.
    tick.tick().await;
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = wait_for_missing_key(&api) => {}
        }
        if !api.is_leader() || !api.auth().is_ok_and(|auth| auth.enabled()) {
            continue;
        }
        let key = Request::TokenKey(TokenKey { token_key: new_key() });
        if let Err(status) = api.propose(Caller::default(), key).await {
            tracing::warn!(%status, "could not rotate the token key; retrying");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Resolves when this node is the leader and authentication is enabled without a signing key. This happens
/// after a restore, because snapshots omit the keys.
async fn wait_for_missing_key(api: &Api) {
    let mut leadership = api.leadership.clone();
    while !api.is_leader() || !api.auth().is_ok_and(|auth| auth.enabled() && auth.token_keys().is_empty()) {
        if leadership.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Decodes the `hashed_password` field of etcd's API: a base64-encoded bcrypt hash.
pub(crate) fn decode_hash(hashed: &str) -> Option<String> {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    let hash = String::from_utf8(STANDARD.decode(hashed).ok()?).ok()?;
    hash.starts_with("$2").then_some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_round_trips_and_rejects_invalid_input() {
        assert_eq!(unhex(&hex(&[0, 15, 255])), Some(vec![0, 15, 255]));
        assert_eq!((unhex("abc"), unhex("xy")), (None, None));
    }

    #[test]
    fn token_is_visible_ascii_and_round_trips_for_any_name() {
        for user in ["alice", "a.b c", "6a", "jürgen", "名前", "tab\t", "space "] {
            let token = Token { nonce: "00", issued_ms: "17", signature: "ff", user: user.into() }.encode();
            assert!(token.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_control()), "{token:?}");
            assert_eq!(token.trim(), token);
            let parsed = Token::parse(&token).unwrap();
            assert_eq!(
                (parsed.nonce, parsed.issued_ms, parsed.signature, &*parsed.user),
                ("00", "17", "ff", user)
            );
        }
        assert!(Token::parse("00.17x.ff.zz").is_none() && Token::parse("00.17x.ff.fffe").is_none());
    }

    #[test]
    fn decode_hash_accepts_only_bcrypt() {
        assert_eq!(decode_hash("JDJhJDEw"), Some("$2a$10".to_owned()));
        assert_eq!((decode_hash("c2VjcmV0"), decode_hash("?")), (None, None));
    }
}
