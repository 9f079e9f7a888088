//! Time-based one-time passwords (RFC 6238) and recovery codes, without I/O.

use data_encoding::BASE32_NOPAD;
use metadata_store::Entity;
use openidconnect::url::form_urlencoded::byte_serialize;
use photon_runtime::pki::sha256_hex;
use ring::hmac;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

const STEP_S: u64 = 30;
const RECOVERY_CODES: usize = 10;
/// Enough to cover every step that a voter with the right time still accepts.
const USED_STEPS_MAX: usize = 8;

/// One user's second factor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SecondFactor {
    /// The secret in Base32, sealed. Empty before the setup.
    pub(super) sealed_secret: String,
    /// Whether the user has confirmed the secret with a code.
    pub(super) is_enabled: bool,
    pub(super) is_required: bool,
    /// The steps of the last accepted codes. A high-water mark would lock the user out after a wrong clock.
    used_steps: Vec<u64>,
    /// The SHA-256 of each unused recovery code, which has 80 random bits.
    pub(super) recovery_hashes: Vec<String>,
}

impl Entity for SecondFactor {
    const KIND: &'static str = "SecondFactor";
    const SCHEMA: u32 = 1;
}

impl SecondFactor {
    /// Forgets the secret and the recovery codes.
    pub(super) fn clear(&mut self) {
        *self = Self { is_required: self.is_required, ..Self::default() };
    }

    /// Accepts the code of the current step or an adjacent one, once (RFC 6238 §5.2).
    pub(super) fn redeem_totp(&mut self, secret: &str, code: &str, unix_s: u64) -> bool {
        let Ok(key) = BASE32_NOPAD.decode(secret.as_bytes()) else { return false };
        let code = normalize(code);
        let current = unix_s / STEP_S;
        let mut steps =
            (current.saturating_sub(1)..=current + 1).filter(|step| !self.used_steps.contains(step));
        let Some(step) = steps.find(|step| code_at(&key, *step).as_bytes().ct_eq(code.as_bytes()).into())
        else {
            return false;
        };
        self.used_steps.insert(0, step);
        self.used_steps.truncate(USED_STEPS_MAX);
        true
    }

    pub(super) fn redeem_recovery_code(&mut self, code: &str) -> bool {
        let hash = hash_recovery_code(code);
        let count = self.recovery_hashes.len();
        self.recovery_hashes.retain(|stored| *stored != hash);
        self.recovery_hashes.len() < count
    }

    pub(super) fn enable(&mut self, recovery_codes: &[String]) {
        self.is_enabled = true;
        self.recovery_hashes = recovery_codes.iter().map(|code| hash_recovery_code(code)).collect();
    }
}

pub(super) fn new_secret() -> String {
    BASE32_NOPAD.encode(&rand::random::<[u8; 20]>())
}

pub(super) fn new_recovery_codes() -> Vec<String> {
    let half = || BASE32_NOPAD.encode(&rand::random::<[u8; 5]>()).to_ascii_lowercase();
    (0..RECOVERY_CODES).map(|_| format!("{}-{}", half(), half())).collect()
}

pub(super) fn uri(user_name: &str, secret: &str) -> String {
    let account: String = byte_serialize(user_name.as_bytes()).collect();
    format!("otpauth://totp/PhotonCloud:{account}?secret={secret}&issuer=PhotonCloud")
}

/// Authenticators show `123 456`.
fn normalize(code: &str) -> String {
    code.replace(|character: char| character.is_whitespace() || character == '-', "").to_ascii_lowercase()
}

fn hash_recovery_code(code: &str) -> String {
    sha256_hex(normalize(code).as_bytes())
}

/// RFC 4226 §5.3.
fn code_at(key: &[u8], step: u64) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), &step.to_be_bytes());
    let digest = tag.as_ref();
    let offset = usize::from(digest[19] & 0x0f);
    let number = digest[offset..offset + 4].iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
    format!("{:06}", (number & 0x7fff_ffff) % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The secret of RFC 6238, appendix B.
    const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    #[test]
    fn rfc_codes_are_accepted_once_even_after_a_later_time() {
        let mut factor = SecondFactor::default();
        for (unix_s, code) in [(20_000_000_000, "353130"), (1_234_567_890, "005 924"), (59, "287082\r\n")] {
            assert!(factor.redeem_totp(SECRET, code, unix_s), "{code}");
            assert!(!factor.redeem_totp(SECRET, code, unix_s), "{code}");
        }
    }

    #[test]
    fn clock_may_differ_by_one_step() {
        let is_accepted = |offset_s| {
            SecondFactor::default().redeem_totp(
                SECRET,
                "005924",
                1_234_567_890_u64.saturating_add_signed(offset_s),
            )
        };
        assert_eq!([-60, -30, 30, 60].map(is_accepted), [false, true, true, false]);
    }

    #[test]
    fn recovery_code_is_accepted_once_in_any_case() {
        let codes = new_recovery_codes();
        let mut factor = SecondFactor::default();
        factor.enable(&codes);

        assert!(!factor.redeem_recovery_code(""));
        assert!(factor.redeem_recovery_code(&codes[3].to_uppercase().replace('-', " ")));
        assert!(!factor.redeem_recovery_code(&codes[3]));
        assert_eq!(factor.recovery_hashes.len(), 9);
    }
}
