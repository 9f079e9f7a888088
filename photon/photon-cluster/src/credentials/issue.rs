//! Issues certificates with the CA's key, for this voter and other nodes, and assembles the files for new
//! nodes.

use std::{collections::BTreeSet, fs, net::IpAddr, path::PathBuf, time::Duration};

use photon_join_proto::v1::{File, Key};
use photon_records::unix_ms;
use photon_runtime::{
    Identity,
    pki::{self, Certified, Issued, Leaf, Validity},
};

use super::{
    CA_CERT_FILE, CA_KEY_FILE, CredentialError, CredentialStore, authority::CLOUD_ID_FILE, file, read,
};
use crate::SERVICES;

/// Files that every node has.
pub(super) const SHARED_FILES: [&str; 5] =
    [CA_CERT_FILE, "cluster", "images-key.json", "sealing.toml", "tokens.toml"];
/// Additional files of a voter. The CA key is last, because its presence makes the node a voter.
pub(crate) const VOTER_FILES: [&str; 2] = ["admin.token", CA_KEY_FILE];
/// File with a node's initial gossip key.
pub(super) const GOSSIP_KEY: &str = "gossip.key";
/// Directory with the current keys of each ChainFire process.
const GOSSIP_DIR: &str = "gossip";
/// File with extra subject alternative names (SANs) for all certificates, one per line.
const TLS_SAN: &str = "tls-san";
/// Certificates that a voter has in addition to [`SERVICES`]: for its database members and its operator.
const VOTER_SERVICES: [&str; 3] = ["chainfire", "flaredb", "photon"];
/// How far a certificate's remaining validity may exceed the configured lifetime because the issuer's clock
/// is ahead.
const CLOCK_SKEW_TOLERANCE: Duration = Duration::from_secs(10 * 60);
/// As from `photon pki issue`. On a node with an address, the next renewal shortens it.
const INITIAL_LIFETIME: Duration = Duration::from_secs(825 * 24 * 3_600);
/// Without an address, certificates are renewed this long before they expire, which is before any warning.
const STANDALONE_MARGIN_S: u64 = 30 * 24 * 3_600;

impl CredentialStore {
    /// Issues a certificate for each key of the node with this name and address.
    pub fn certify<'a>(
        &self,
        (name, address): (&str, IpAddr),
        keys: impl IntoIterator<Item = &'a Key>,
        lifetime: Duration,
    ) -> Result<Vec<File>, CredentialError> {
        let certificate = |Key { service, public_key, .. }: &Key| {
            if !SERVICES.contains(&service.as_str()) {
                return Err(CredentialError::Service(service.clone()));
            }
            let mut leaf = Leaf {
                identity: Identity::new(self.read_text("cluster")?.trim(), service, name)?,
                dns_names: vec!["localhost".to_owned()],
                addresses: vec![address, [127, 0, 0, 1].into()],
                validity: Validity::lasting(lifetime),
            };
            self.add_missing_sans(&mut leaf, name, address);
            let cert_pem = pki::certify(&self.authority()?, &leaf, public_key)?;
            Ok(file(&format!("{service}-1.crt"), cert_pem))
        };
        keys.into_iter().map(certificate).collect()
    }

    /// Renews the local service certificates that are due or have outdated names, and returns their file
    /// stems. Manually issued certificates are not renewed.
    pub fn renew_own(&self, lifetime: Duration) -> Result<Vec<String>, CredentialError> {
        self.reissue(lifetime, |old, now_s| {
            old.has_outdated_names() || is_renewal_due(old.expires_unix_s, now_s, lifetime)
        })
    }

    /// Like [`Self::renew_own`], for a cloud without an address, whose certificates last for years.
    pub fn renew_standalone(&self) -> Result<Vec<String>, CredentialError> {
        self.reissue(INITIAL_LIFETIME, |old, now_s| {
            old.has_outdated_names() || old.expires_unix_s < now_s + STANDALONE_MARGIN_S
        })
    }

    /// Reissues the CA and service certificates that are expired or not valid yet, as after a correction of
    /// the clock, and returns their names. Keys are unchanged. Does nothing on a worker.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn reissue_invalid(&self) -> Result<Vec<String>, CredentialError> {
        if !self.authority_key().exists() {
            return Ok(Vec::new());
        }
        self.reissue(INITIAL_LIFETIME, |_old, _now_s| false)
    }

    /// Reissues the certificates that are invalid or due.
    fn reissue(
        &self,
        lifetime: Duration,
        is_due: impl Fn(&Certified, u64) -> bool,
    ) -> Result<Vec<String>, CredentialError> {
        // Under systemd, all units do this at the same time. Each write is atomic even without the lock.
        let _lock = self.lock();
        let now_s = unix_ms() / 1_000;
        let mut renewed = Vec::new();
        if self.renew_authority(now_s)? {
            renewed.push("ca".to_owned());
        }
        for (name, old) in self.certificates()? {
            let due = !old.is_valid_at(now_s) || is_due(&old, now_s);
            if let Some(leaf) =
                old.renewal_leaf(Validity::lasting(lifetime)).filter(|leaf| due && is_managed(&leaf.identity))
            {
                let new = pki::certify(&self.authority()?, &leaf, &old.public_key)?;
                self.write(&format!("{name}.crt"), new.as_bytes())?;
                renewed.push(name);
            }
        }
        Ok(renewed)
    }

    /// Stores extra subject alternative names for all certificates that this node issues.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn add_tls_sans(&self, names: &[String]) -> Result<(), CredentialError> {
        let existing = self.read_text(TLS_SAN).unwrap_or_default();
        let sans: BTreeSet<_> = existing.lines().chain(names.iter().map(String::as_str)).collect();
        let contents: String = sans.into_iter().flat_map(|name| [name, "\n"]).collect();
        self.write(TLS_SAN, contents.as_bytes())
    }

    /// On a voter, reissues the certificates that lack the node's name, its address, an extra SAN or their
    /// service's shared name, or that have an address which the node has left. Keys and expiry times are unchanged.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn complete_names(&self, node: &str, address: IpAddr) -> Result<(), CredentialError> {
        let extra_sans = self.read_text(TLS_SAN).unwrap_or_default();
        let mut vacated = self.own_former_addresses();
        vacated
            .retain(|former| *former != address && !extra_sans.lines().any(|san| san.parse() == Ok(*former)));
        for (name, old) in self.certificates()?.into_iter().filter(|_| self.authority_key().exists()) {
            let remaining = Duration::from_secs(old.expires_unix_s.saturating_sub(unix_ms() / 1_000));
            let leaf = old.renewal_leaf(Validity::lasting(remaining));
            let Some(mut leaf) = leaf.filter(|leaf| is_managed(&leaf.identity)) else { continue };
            leaf.addresses.retain(|listed| !vacated.contains(listed));
            let has_vacated = vacated.iter().any(|former| old.has_address(*former));
            if self.add_missing_sans(&mut leaf, node, address) || old.has_outdated_names() || has_vacated {
                let cert_pem = pki::certify(&self.authority()?, &leaf, &old.public_key)?;
                self.write(&format!("{name}.crt"), cert_pem.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Adds the node's name, its address and the extra SANs to `leaf`. Returns true if any was missing. A
    /// node chooses its own name, so the name is included only if it is a single label.
    fn add_missing_sans(&self, leaf: &mut Leaf, node: &str, address: IpAddr) -> bool {
        let extra_sans = self.read_text(TLS_SAN).unwrap_or_default();
        let address = address.to_string();
        let initial_count = leaf.addresses.len() + leaf.dns_names.len();
        let node_label = Some(node).filter(|node| !node.contains('.'));
        let extra_sans = extra_sans.lines().filter(|name| !pki::is_reserved_name(name));
        for name in extra_sans.chain([address.as_str()]).chain(node_label) {
            match name.parse() {
                Ok(address) if !leaf.addresses.contains(&address) => leaf.addresses.push(address),
                Err(_) if is_host_name(name) && !leaf.dns_names.iter().any(|existing| existing == name) => {
                    leaf.dns_names.push(name.to_owned())
                }
                _ => {}
            }
        }
        leaf.addresses.len() + leaf.dns_names.len() > initial_count
    }

    /// Returns the files that every new node receives.
    pub fn shared_files(&self) -> Result<Vec<File>, CredentialError> {
        let mut files = self.files(&SHARED_FILES)?;
        files.push(file(GOSSIP_KEY, self.gossip_keys()?));
        files.extend(self.read_text(TLS_SAN).ok().map(|names| file(TLS_SAN, names)));
        files.extend(self.read_optional(CLOUD_ID_FILE)?.map(|id| file(CLOUD_ID_FILE, id)));
        Ok(files)
    }

    /// Returns the files that only voters receive.
    pub fn voter_files(&self) -> Result<Vec<File>, CredentialError> {
        self.files(&VOTER_FILES)
    }

    fn files(&self, names: &[&str]) -> Result<Vec<File>, CredentialError> {
        names.iter().map(|name| Ok(file(name, self.read_text(name)?))).collect()
    }

    pub(super) fn authority(&self) -> Result<Issued, CredentialError> {
        Ok(Issued { cert_pem: self.authority_pem()?, key_pem: self.read_text(CA_KEY_FILE)? })
    }

    /// Returns the current gossip keys of the local ChainFire member, falling back to the initial key.
    pub(crate) fn gossip_keys(&self) -> Result<String, CredentialError> {
        match self.gossip_files().next() {
            Some(file) => read(&file),
            None => self.read_text(GOSSIP_KEY),
        }
    }

    /// Replaces the initial gossip key, and the keys of every local ChainFire process.
    pub(crate) fn write_gossip_keys(&self, keys: &str) -> Result<(), CredentialError> {
        self.write(GOSSIP_KEY, keys.as_bytes())?;
        let gossip_dir = Self::new(self.dir.join(GOSSIP_DIR));
        for file in self.gossip_files().collect::<Vec<_>>() {
            gossip_dir.write(&file.file_name().unwrap_or_default().to_string_lossy(), keys.as_bytes())?;
        }
        Ok(())
    }

    fn gossip_files(&self) -> impl Iterator<Item = PathBuf> {
        let entries = fs::read_dir(self.dir.join(GOSSIP_DIR)).into_iter().flatten().flatten();
        entries
            .map(|entry| entry.path())
            .filter(|file| file.extension().is_some_and(|extension| extension == "keys"))
    }
}

/// Whether the cloud renews the certificate with this identity.
pub(crate) fn is_managed(identity: &Identity) -> bool {
    SERVICES.iter().chain(&VOTER_SERVICES).any(|service| *service == identity.service)
}

/// Returns true if `text` is valid as a DNS name in a certificate.
pub fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_valid_chars = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        has_valid_chars && (1..=63).contains(&label.len()) && label.trim_matches('-') == label
    };
    let is_numeric =
        text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= 253 && !is_numeric && text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label)
}

/// Returns true if less than a third of `lifetime` remains, or if the certificate is valid for longer than
/// `lifetime` allows.
pub fn is_renewal_due(expires_unix_s: u64, now_s: u64, lifetime: Duration) -> bool {
    let remaining = Duration::from_secs(expires_unix_s.saturating_sub(now_s));
    remaining <= lifetime / 3 || remaining > lifetime + CLOCK_SKEW_TOLERANCE
}
