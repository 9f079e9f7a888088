//! `photon pki`: manages the cloud's certificate authority and user tokens in one directory.
//!
//! The directory contains:
//! - `ca.crt` and `ca.key`
//! - `cluster`: the cloud's name
//! - `<service>-<node>.crt` and `.key`
//! - `user-<name>.crt` and `.key`
//! - `tokens.toml`: token hashes, for the servers
//! - `<name>.token`: the token itself, for its owner
//! - `sealing.toml`: the keys with which servers encrypt stored secrets
//!
//! Secret files are readable only by their owner. An existing CA is never replaced, because that would
//! invalidate every certificate.

use std::{
    borrow::Cow,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use photon_cluster::{CredentialStore, secrets::LockedLedger};
use photon_runtime::{
    Identity, Token, add_sealing_key,
    auth::{add_token, remove_token},
    hide,
    pki::{self, Issued, Leaf, Validity},
    read_text,
};

use crate::{convention::duration, failure::Misuse, outcome::report};

/// Subcommands for the certificate authority.
#[derive(Debug, Subcommand)]
pub(crate) enum PkiCommand {
    /// Create a certificate authority, e.g. `photon pki init --dir pki --cluster photon`.
    Init(Init),
    /// Issue a certificate, e.g. `photon pki issue --dir pki --service flaredb --node 1 --address
    /// db1.example.org`.
    Issue(Issue),
    /// Create a user token, e.g. `photon pki token --dir pki --name ada --role viewer`.
    Token(NewToken),
    /// Create the key that services use to encrypt stored secrets from now on. Older keys still decrypt.
    SealingKey(NewSealingKey),
    /// Revoke a user token. A voter of `photon up` tells the other nodes; otherwise copy tokens.toml to them.
    Revoke(RevokeToken),
}

/// Specification of a certificate authority.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// CA directory to create.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Cloud name, included in every certificate.
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    cluster: String,
    /// CA validity.
    #[arg(long = "expires-in", alias = "days", value_name = "DURATION")]
    #[arg(value_parser = duration::days_within(1..=3_653), default_value = "3650d")]
    days: u32,
}

/// Specification of a certificate.
#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The service, e.g. flaredb.
    #[arg(long, value_name = "NAME", value_parser = parse_name, required_unless_present = "user")]
    service: Option<String>,
    /// Node ID within the service, e.g. 1.
    #[arg(long, value_name = "NAME", value_parser = parse_name, required_unless_present = "user")]
    node: Option<String>,
    /// DNS name or IP address of the process, without a port. Repeatable.
    #[arg(long = "address", value_name = "HOST", required_unless_present = "user", value_parser = parse_host)]
    addresses: Vec<String>,
    /// Issue to this ChainFire user instead of a service.
    #[arg(long, value_name = "NAME", value_parser = parse_name, conflicts_with_all = ["service", "node", "addresses"])]
    user: Option<String>,
    /// Certificate validity.
    #[arg(long = "expires-in", alias = "days", value_name = "DURATION")]
    #[arg(value_parser = duration::days_within(1..=3_653), default_value = "825d")]
    days: u32,
}

/// Specification of a token.
#[derive(Debug, Args)]
pub(crate) struct NewToken {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Token owner, as shown in the change log.
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: String,
    /// Role to grant.
    #[arg(long, value_enum)]
    role: Role,
    /// Revoke and replace the user's existing token.
    #[arg(long)]
    replace: bool,
}

/// Specification of a sealing key.
#[derive(Debug, Args)]
pub(crate) struct NewSealingKey {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Key name, recorded with every secret it encrypts.
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: String,
}

/// The token to revoke.
#[derive(Debug, Args)]
pub(crate) struct RevokeToken {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Token owner.
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: String,
}

/// The role that a token grants.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// All user operations.
    Admin,
    /// Read-only access to everything.
    Viewer,
}

impl From<Role> for photon_runtime::Role {
    fn from(role: Role) -> Self {
        match role {
            Role::Admin => Self::Admin,
            Role::Viewer => Self::Viewer,
        }
    }
}

/// Validates a name for use in certificates and file names.
fn parse_name(text: &str) -> Result<String, String> {
    reject_secret(text)?;
    match Identity::new("cluster", text, "node") {
        Ok(_) => Ok(text.to_owned()),
        Err(_not_an_identity) => Err("expected up to 63 letters, digits, '.', '_' and '-'".to_owned()),
    }
}

/// Rejects a token pasted by mistake, which would otherwise leak into a file name or a certificate.
fn reject_secret(text: &str) -> Result<(), String> {
    match hide(text) {
        Cow::Borrowed(_) => Ok(()),
        Cow::Owned(_) => Err("expected a name, but this looks like a secret".to_owned()),
    }
}

/// Validates a certificate's subject alternative name: a DNS name or IP address, without scheme or port.
fn parse_host(text: &str) -> Result<String, String> {
    reject_secret(text)?;
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'*');
    match text.parse::<IpAddr>().is_ok() || (!text.is_empty() && text.bytes().all(is_label)) {
        true => Ok(text.to_owned()),
        false => Err("expected a name or an IP address, without https:// and without a port".to_owned()),
    }
}

/// Runs a `photon pki` subcommand.
pub(crate) fn run(command: PkiCommand) -> Result<()> {
    match command {
        PkiCommand::Init(init) => init.run(),
        PkiCommand::Issue(issue) => issue.run(),
        PkiCommand::Token(token) => token.run(),
        PkiCommand::Revoke(revoke) => revoke.run(),
        PkiCommand::SealingKey(key) => key.run(),
    }
}

impl Init {
    fn run(self) -> Result<()> {
        let cert = self.dir.join("ca.crt");
        let key = self.dir.join("ca.key");
        if let Some(existing_file) = [&cert, &key].into_iter().find(|file| file.exists()) {
            let existing_file = existing_file.display();
            return Err(Misuse(format!(
                "{existing_file} already exists, and replacing it invalidates every certificate; choose another --dir"
            ))
            .into());
        }
        fs::create_dir_all(&self.dir).with_context(|| format!("cannot create {}", self.dir.display()))?;
        let ca = pki::create_ca(&self.cluster, Validity::days(self.days)?)?;
        write_private(&key, &ca.key_pem)?;
        write_public(&self.dir.join("cluster"), &format!("{}\n", self.cluster))?;
        write_public(&cert, &ca.cert_pem)
    }
}

impl Issue {
    fn run(self) -> Result<()> {
        // Some clients take the common name of a user's certificate for a host name.
        if let Some(name) = self.addresses.iter().chain(&self.user).find(|name| pki::is_reserved_name(name)) {
            let shared = pki::FLAREDB_NAME;
            let message = format!(
                "the name {name} is reserved; choose another. Every FlareDB certificate has {shared} by itself"
            );
            return Err(Misuse(message).into());
        }
        let ca = Issued {
            cert_pem: read_ca_file(&self.dir, "ca.crt")?,
            key_pem: read_ca_file(&self.dir, "ca.key")?,
        };
        let (holder, certificate) = match (&self.user, self.service.as_ref().zip(self.node.as_ref())) {
            (Some(user), _) => {
                (format!("user-{user}"), pki::issue_to_person(&ca, user, Validity::days(self.days)?)?)
            }
            (None, Some((service, node))) => {
                (format!("{service}-{node}"), self.issue_to_service(&ca, service, node)?)
            }
            (None, None) => {
                return Err(Misuse("give the owner: --service and --node, or --user".to_owned()).into());
            }
        };
        let file = |extension| self.dir.join(format!("{holder}.{extension}"));
        write_private(&file("key"), &certificate.key_pem)?;
        write_public(&file("crt"), &certificate.cert_pem)
    }

    fn issue_to_service(&self, ca: &Issued, service: &str, node: &str) -> Result<Issued> {
        let cluster = read_ca_file(&self.dir, "cluster")?;
        let (addresses, dns_names) = split_hosts(&self.addresses);
        let leaf = Leaf {
            identity: Identity::new(cluster.trim(), service, node)?,
            dns_names,
            addresses,
            validity: Validity::days(self.days)?,
        };
        pki::issue(ca, &leaf).with_context(|| format!("no certificate for {}", leaf.identity))
    }
}

/// The file of token hashes that the servers read.
const TOKENS_FILE: &str = "tokens.toml";

fn read_tokens_file(dir: &Path) -> Result<String> {
    read_or_empty(&dir.join(TOKENS_FILE))
}

/// Reads a file, treating a missing file as empty.
fn read_or_empty(path: &Path) -> Result<String> {
    match read_text(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        result => result.with_context(|| format!("{} cannot be read", path.display())),
    }
}

/// Returns the ledger through which a change reaches the other nodes, if the directory is a voter's.
fn lock_ledger(store: &CredentialStore) -> Result<Option<LockedLedger<'_>>> {
    Ok(store.distributes_secrets().then(|| store.lock_ledger()).transpose()?)
}

impl NewToken {
    fn run(self) -> Result<()> {
        let store = CredentialStore::new(&self.dir);
        let mut ledger = lock_ledger(&store)?;
        let tokens_path = self.dir.join(TOKENS_FILE);
        let to_misuse = |error| Misuse(format!("{}: {error}", tokens_path.display()));
        let file = self.dir.join(format!("{}.token", self.name));
        let mut text = read_tokens_file(&self.dir)?;
        // `--replace` also succeeds if the user has no token yet.
        if let (true, Ok(remaining)) = (self.replace, remove_token(&text, &self.name)) {
            text = remaining;
        } else if remove_token(&text, &self.name).is_ok() {
            let message =
                format!("{} already has a token; use --replace to revoke it and create a new one", self.name);
            return Err(Misuse(message).into());
        }
        let token = Token::generate();
        let new_text = add_token(&text, &self.name, &token, self.role.into()).map_err(to_misuse)?;
        if let Some(ledger) = &mut ledger {
            ledger.record_token(&self.name, Some((&token, self.role.into())))?;
        }
        // Write the token first. If only the hash were written, the token would be lost and a retry would be
        // rejected as a duplicate.
        write_private(&file, &format!("{}\n", token.expose()))?;
        write_private(&tokens_path, &new_text)
    }
}

impl NewSealingKey {
    fn run(self) -> Result<()> {
        let store = CredentialStore::new(&self.dir);
        let mut ledger = lock_ledger(&store)?;
        let file = self.dir.join("sealing.toml");
        let new_text = add_sealing_key(&read_or_empty(&file)?, &self.name);
        let new_text = new_text.map_err(|error| Misuse(format!("{}: {error}", file.display())))?;
        if let Some(ledger) = &mut ledger {
            ledger.record_sealing_file(&new_text)?;
        }
        write_private(&file, &new_text)
    }
}

impl RevokeToken {
    fn run(self) -> Result<()> {
        let store = CredentialStore::new(&self.dir);
        let mut ledger = lock_ledger(&store)?;
        let tokens_path = self.dir.join(TOKENS_FILE);
        let to_misuse = |error| Misuse(format!("{}: {error}", tokens_path.display()));
        let new_text = remove_token(&read_tokens_file(&self.dir)?, &self.name).map_err(to_misuse)?;
        if let Some(ledger) = &mut ledger {
            ledger.record_token(&self.name, None)?;
        }
        write_private(&tokens_path, &new_text)?;
        // The owner may have moved the token file elsewhere.
        let _result = fs::remove_file(self.dir.join(format!("{}.token", self.name)));
        Ok(())
    }
}

fn split_hosts(hosts: &[String]) -> (Vec<IpAddr>, Vec<String>) {
    let addresses = hosts.iter().filter_map(|host| host.parse().ok()).collect();
    let names = hosts.iter().filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect();
    (addresses, names)
}

fn read_ca_file(dir: &Path, file: &str) -> Result<String> {
    let path = dir.join(file);
    match read_text(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let dir = dir.display();
            let path = path.display();
            Err(Misuse(format!(
                "{path} does not exist; create a CA: photon pki init --dir {dir} --cluster NAME"
            ))
            .into())
        }
        result => result.with_context(|| format!("{} cannot be read", path.display())),
    }
}

fn write_private(path: &Path, text: &str) -> Result<()> {
    pki::write_private(path, text.as_bytes())
        .with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(report(&format!("wrote {}", path.display()))?)
}

fn write_public(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(report(&format!("wrote {}", path.display()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_split_into_addresses_and_names() {
        let hosts = ["127.0.0.1", "::1", "localhost", "db1.example.org"].map(str::to_owned);
        let (addresses, names) = split_hosts(&hosts);
        assert_eq!(addresses, ["127.0.0.1".parse::<IpAddr>().unwrap(), "::1".parse().unwrap()]);
        assert_eq!(names, ["localhost", "db1.example.org"]);
    }

    #[test]
    fn host_rejects_urls_and_ports() {
        for (text, accepted) in [
            ("10.0.0.1", true),
            ("::1", true),
            ("db1.example.org", true),
            ("https://10.0.0.1", false),
            ("10.0.0.1:7001", false),
            ("", false),
        ] {
            assert_eq!(parse_host(text).is_ok(), accepted, "{text}");
        }
    }

    #[test]
    fn name_rejects_path_traversal() {
        for (text, accepted) in
            [("admin", true), ("db-1.a_b", true), ("../x", false), ("a/b", false), ("", false)]
        {
            assert_eq!(parse_name(text).is_ok(), accepted, "{text}");
        }
    }
}
