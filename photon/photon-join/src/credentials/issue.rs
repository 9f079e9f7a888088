//! Issues certificates with the CA's key, for this voter and other nodes, and assembles the files for new nodes.

use std::{collections::BTreeSet, fs, net::IpAddr, time::Duration};

use photon_join_proto::v1::{File, Key};
use photon_records::unix_ms;
use photon_runtime::{
    Identity,
    pki::{self, Issued, Leaf, Validity},
};

use super::{AUTHORITY, AUTHORITY_KEY, CredentialError, CredentialStore, file, read};
use crate::SERVICES;

/// What every machine has.
pub(super) const SHARED: [&str; 5] = [AUTHORITY, "cluster", "images-key.json", "sealing.toml", "tokens.toml"];
/// What a voter has besides. The last one makes it one.
pub(super) const VOTERS: [&str; 2] = ["admin.token", AUTHORITY_KEY];
/// Under this name, a node finds the key that it begins to gossip with.
pub(super) const GOSSIP_KEY: &str = "gossip.key";
/// Further names and addresses that all certificates are for, one a line.
const TLS_SAN: &str = "tls-san";
/// Whose certificates a voter has besides those of [`SERVICES`]: its nodes', and its operator's.
const OF_VOTERS: [&str; 3] = ["chainfire", "flaredb", "photon"];
/// By so much, a certificate may seem to last longer than it should, because another clock has made it.
const CLOCKS_DIFFER: Duration = Duration::from_secs(10 * 60);

impl CredentialStore {
    /// Certificates for keys of a machine of this name at this address.
    pub(crate) fn certify<'a>(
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
                identity: Identity::new(self.text("cluster")?.trim(), service, name)?,
                dns_names: vec!["localhost".to_owned()],
                addresses: vec![address, [127, 0, 0, 1].into()],
                validity: Validity::lasting(lifetime),
            };
            self.add_names(&mut leaf, name, address);
            Ok(file(&format!("{service}-1.crt"), pki::certify(&self.authority()?, &leaf, public_key)?))
        };
        keys.into_iter().map(certificate).collect()
    }

    /// Renews those of the cloud's own certificates here that are due; returns what they are called. What people have issued is theirs to renew.
    pub(crate) fn renew_own(&self, lifetime: Duration) -> Result<Vec<String>, CredentialError> {
        let mut renewed = Vec::new();
        for (name, old) in self.certificates()? {
            let due = is_due(old.expires_unix_s, unix_ms() / 1_000, lifetime);
            if let Some(leaf) = old.again(Validity::lasting(lifetime)).filter(|leaf| due && is_ours(leaf)) {
                let new = pki::certify(&self.authority()?, &leaf, &old.public_key)?;
                self.write(&format!("{name}.crt"), new.as_bytes())?;
                renewed.push(name);
            }
        }
        Ok(renewed)
    }

    /// Remembers further names and addresses for all certificates that are issued here.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn add_tls_sans(&self, names: &[String]) -> Result<(), CredentialError> {
        let known = self.text(TLS_SAN).unwrap_or_default();
        let all: BTreeSet<_> = known.lines().chain(names.iter().map(String::as_str)).collect();
        self.write(TLS_SAN, all.into_iter().flat_map(|name| [name, "\n"]).collect::<String>().as_bytes())
    }

    /// On a voter, issues those certificates again that lack its name, its address or a further name. Keys and ends stay.
    ///
    /// # Errors
    /// When the folder cannot be read or written.
    pub fn complete_names(&self, node: &str, address: IpAddr) -> Result<(), CredentialError> {
        for (name, old) in self.certificates()?.into_iter().filter(|_| self.authority_key().exists()) {
            let left = Duration::from_secs(old.expires_unix_s.saturating_sub(unix_ms() / 1_000));
            if let Some(mut leaf) = old.again(Validity::lasting(left)).filter(is_ours)
                && self.add_names(&mut leaf, node, address)
            {
                self.write(
                    &format!("{name}.crt"),
                    pki::certify(&self.authority()?, &leaf, &old.public_key)?.as_bytes(),
                )?;
            }
        }
        Ok(())
    }

    /// Returns whether one was missing. A node chooses its own name, so only a single label is certified.
    fn add_names(&self, leaf: &mut Leaf, node: &str, address: IpAddr) -> bool {
        let (further, address) = (self.text(TLS_SAN).unwrap_or_default(), address.to_string());
        let before = leaf.addresses.len() + leaf.dns_names.len();
        for name in
            further.lines().chain([address.as_str()]).chain(Some(node).filter(|node| !node.contains('.')))
        {
            match name.parse() {
                Ok(address) if !leaf.addresses.contains(&address) => leaf.addresses.push(address),
                Err(_) if is_host_name(name) && !leaf.dns_names.iter().any(|known| known == name) => {
                    leaf.dns_names.push(name.to_owned())
                }
                _ => {}
            }
        }
        leaf.addresses.len() + leaf.dns_names.len() > before
    }

    /// What every new machine gets.
    pub(crate) fn shared(&self) -> Result<Vec<File>, CredentialError> {
        let mut files = self.files(&SHARED)?;
        files.push(file(GOSSIP_KEY, self.gossip_keys()?));
        files.extend(self.text(TLS_SAN).ok().map(|names| file(TLS_SAN, names)));
        Ok(files)
    }

    /// What only voters get.
    pub(crate) fn for_voters(&self) -> Result<Vec<File>, CredentialError> {
        self.files(&VOTERS)
    }

    fn files(&self, names: &[&str]) -> Result<Vec<File>, CredentialError> {
        names.iter().map(|name| Ok(file(name, self.text(name)?))).collect()
    }

    fn authority(&self) -> Result<Issued, CredentialError> {
        Ok(Issued { cert_pem: self.authority_pem()?, key_pem: self.text(AUTHORITY_KEY)? })
    }

    /// The keys that this machine's node of ChainFire has now, or else those that it begins with.
    fn gossip_keys(&self) -> Result<String, CredentialError> {
        let kept = fs::read_dir(self.0.join("gossip")).into_iter().flatten().flatten();
        match kept.map(|entry| entry.path()).find(|file| file.extension().is_some_and(|end| end == "keys")) {
            Some(file) => read(&file),
            None => self.text(GOSSIP_KEY),
        }
    }
}

fn is_ours(leaf: &Leaf) -> bool {
    SERVICES.iter().chain(&OF_VOTERS).any(|it| *it == leaf.identity.service)
}

/// Whether a text can be a DNS name in a certificate.
pub fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_plain && (1..=63).contains(&label.len()) && label.trim_matches('-') == label
    };
    let is_numeric =
        text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= 253 && !is_numeric && text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label)
}

/// Whether a certificate is renewed now: two thirds of its time are over, or it was made for longer than certificates count here.
pub(crate) fn is_due(expires_unix_s: u64, now_s: u64, lifetime: Duration) -> bool {
    let left = Duration::from_secs(expires_unix_s.saturating_sub(now_s));
    left <= lifetime / 3 || left > lifetime + CLOCKS_DIFFER
}
