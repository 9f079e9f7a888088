//! Renews and rewrites the CA certificate, and keeps what must outlive it.

use photon_runtime::pki::{self, Certified, Validity, sha256_hex};

use super::{CA_CERT_FILE, CredentialError, CredentialStore};

pub(crate) const CA_DAYS: u32 = 3_650;
/// Clients have this long to get the renewed certificate.
const RENEWAL_MARGIN_S: u64 = 365 * 24 * 3_600;
/// The cloud's ID. Until the CA certificate first changes, the ID is the start of its hash.
pub(super) const CLOUD_ID_FILE: &str = "cloud-id";
const CLOUD_ID_CHARS: usize = 8;
/// The key hash of every earlier CA, one per line.
const FORMER_KEYS_FILE: &str = "ca.former";
/// The expiry of the certificate before its renewal. The operator deletes it when all clients have the new one.
pub const CA_RENEWED_FILE: &str = "ca.renewed";

impl CredentialStore {
    /// Renews the CA certificate if it is invalid or in its last year. Returns whether it did.
    pub(super) fn renew_authority(&self, now_s: u64) -> Result<bool, CredentialError> {
        let old = self.authority_certificate()?;
        if old.is_valid_at(now_s) && old.is_valid_at(now_s + RENEWAL_MARGIN_S) {
            return Ok(false);
        }
        let authority = self.authority()?;
        // A bundle belongs to the operator, or to a replacement of the CA.
        if pki::split_certificates(&authority.cert_pem).len() > 1 {
            return Ok(false);
        }
        let cluster = self.read_text("cluster")?;
        let Some(new) = pki::renew_ca(&authority, cluster.trim(), Validity::days(CA_DAYS)?)? else {
            return Ok(false);
        };
        self.write(CA_RENEWED_FILE, old.expires_unix_s.to_string().as_bytes())?;
        self.write_authority_pem(&new)?;
        Ok(true)
    }

    /// Returns for how many more seconds clients can use the CA certificate from before its renewal.
    pub fn outdated_authority_lifetime_s(&self, now_s: u64) -> Option<u64> {
        let expires_s: u64 = self.read_text(CA_RENEWED_FILE).ok()?.trim().parse().ok()?;
        expires_s.checked_sub(now_s).filter(|left_s| *left_s <= RENEWAL_MARGIN_S)
    }

    /// Stores a voter's CA certificate if it is a renewal of this worker's. Another key arrives only through
    /// the ledger.
    pub(crate) fn accept_renewed_authority(&self, pem: &str, now_s: u64) -> Result<(), CredentialError> {
        if pem == self.authority_pem()? {
            return Ok(());
        }
        let _lock = self.lock()?;
        let own = self.authority_certificate()?;
        let offered = Certified::of_pem(pem)?;
        let is_single = |pem: &str| pki::split_certificates(pem).len() == 1;
        let is_later = offered.expires_unix_s > own.expires_unix_s && offered.is_valid_at(now_s);
        let is_renewal = is_later && is_single(pem) && is_single(&self.authority_pem()?);
        if offered.public_key == own.public_key && (is_renewal || !own.is_valid_at(now_s)) {
            self.write_authority_pem(pem)?;
        }
        Ok(())
    }

    /// Replaces the CA certificate without changing the cloud's ID.
    pub(crate) fn write_authority_pem(&self, pem: &str) -> Result<(), CredentialError> {
        if self.read_optional(CLOUD_ID_FILE)?.is_none() {
            let hash = sha256_hex(self.authority_pem()?.as_bytes());
            let id: String = hash.chars().take(CLOUD_ID_CHARS).collect();
            self.write(CLOUD_ID_FILE, id.as_bytes())?;
        }
        let key = self.authority_certificate()?.key_sha256;
        let former = self.read_optional(FORMER_KEYS_FILE)?.unwrap_or_default();
        if !former.contains(&key) {
            self.write(FORMER_KEYS_FILE, format!("{former}{key}\n").as_bytes())?;
        }
        self.write(CA_CERT_FILE, pem.as_bytes())
    }

    /// Whether this node's cloud has or once had a CA with this key hash.
    pub fn has_had_authority(&self, key_sha256: [u8; 32]) -> bool {
        let key: String = key_sha256.iter().map(|byte| format!("{byte:02x}")).collect();
        self.authority_certificate().is_ok_and(|current| current.key_sha256 == key)
            || self.read_text(FORMER_KEYS_FILE).is_ok_and(|former| former.contains(&key))
    }

    fn authority_certificate(&self) -> Result<Certified, CredentialError> {
        Ok(self.certificates.parse(CA_CERT_FILE, self.authority_pem()?, Certified::of_pem)?)
    }
}
