//! `photon pki`: the cloud's own certificate authority in one folder, and the tokens of its people.
//!
//! The folder has `ca.crt` and `ca.key`, `cluster` (the cloud's name), `<service>-<node>.crt` and `.key`,
//! `user-<name>.crt` and `.key`, `tokens.toml` (hashes, for the servers), `<name>.token` (the secret, for its owner) and
//! `sealing.toml` (the keys of stored secrets, for the servers that store some). Whatever is secret is
//! readable by its owner only. An authority that is there is never replaced: every certificate would be void.

use std::{
    borrow::Cow,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use photon_runtime::{
    Identity, Token, add_sealing_key,
    auth::{add_token, remove_token},
    hide,
    pki::{self, Issued, Leaf, Validity},
    read_text,
};

use crate::{failure::Misuse, outcome::report};

/// Subcommands for the certificate authority.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create a certificate authority, e.g. `photon pki init --dir pki --cluster photon`.
    Init(Init),
    /// Issue a certificate, e.g. `photon pki issue --dir pki --service flaredb --node 1 --address db1.example.org`.
    Issue(Issue),
    /// Create a user token, e.g. `photon pki token --dir pki --name ada --role viewer`.
    Token(NewToken),
    /// Create the key that services use to encrypt stored secrets from now on. Older keys still decrypt.
    SealingKey(NewSealingKey),
    /// Revoke a user token. Takes effect on each node that receives the new tokens.toml.
    Revoke(Revoked),
}

/// Specification of a certificate authority.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// CA directory to create.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Cloud name, included in every certificate.
    #[arg(long, value_name = "NAME", value_parser = name)]
    cluster: String,
    /// CA validity in days.
    #[arg(long, default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=3_653))]
    days: u32,
}

/// Specification of a certificate.
#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The service, e.g. flaredb.
    #[arg(long, value_name = "NAME", value_parser = name, required_unless_present = "user")]
    service: Option<String>,
    /// Node ID within the service, e.g. 1.
    #[arg(long, value_name = "NAME", value_parser = name, required_unless_present = "user")]
    node: Option<String>,
    /// DNS name or IP address of the process, without a port. Repeatable.
    #[arg(long = "address", value_name = "HOST", required_unless_present = "user", value_parser = host)]
    addresses: Vec<String>,
    /// Issue to this ChainFire user instead of a service.
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with_all = ["service", "node", "addresses"])]
    user: Option<String>,
    /// Certificate validity in days.
    #[arg(long, default_value_t = 825, value_parser = clap::value_parser!(u32).range(1..=3_653))]
    days: u32,
}

/// Specification of a token.
#[derive(Debug, Args)]
pub(crate) struct NewToken {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Token owner, as shown in the change log.
    #[arg(long, value_name = "NAME", value_parser = name)]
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
    #[arg(long, value_name = "NAME", value_parser = name)]
    name: String,
}

/// A token that is to end.
#[derive(Debug, Args)]
pub(crate) struct Revoked {
    /// CA directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Token owner.
    #[arg(long, value_name = "NAME", value_parser = name)]
    name: String,
}

/// What a token's owner may do.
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

/// Names end up in certificates and in names of files.
fn name(text: &str) -> Result<String, String> {
    no_secret(text)?;
    match Identity::new("cluster", text, "node") {
        Ok(_) => Ok(text.to_owned()),
        Err(_not_an_identity) => Err("expected up to 63 letters, digits, '.', '_' and '-'".to_owned()),
    }
}

/// A token that was pasted into the wrong place would be in a file's name, or in a certificate, for everybody to read.
fn no_secret(text: &str) -> Result<(), String> {
    match hide(text) {
        Cow::Borrowed(_) => Ok(()),
        Cow::Owned(_) => Err("expected a name, and this is a secret".to_owned()),
    }
}

/// What stands in a certificate as an address: no URL, and no port.
fn host(text: &str) -> Result<String, String> {
    no_secret(text)?;
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'*');
    match text.parse::<IpAddr>().is_ok() || (!text.is_empty() && text.bytes().all(is_label)) {
        true => Ok(text.to_owned()),
        false => Err("expected a name or an IP address, without https:// and without a port".to_owned()),
    }
}

/// Carries out a verb on the certificate authority.
///
/// # Errors
/// When a file is there that must not be replaced, is missing, or cannot be written.
pub(crate) fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::Init(init) => init.run(),
        Verb::Issue(issue) => issue.run(),
        Verb::Token(token) => token.run(),
        Verb::Revoke(revoked) => revoked.run(),
        Verb::SealingKey(key) => key.run(),
    }
}

impl Init {
    fn run(self) -> Result<()> {
        let (cert, key) = (self.dir.join("ca.crt"), self.dir.join("ca.key"));
        if let Some(there) = [&cert, &key].into_iter().find(|file| file.exists()) {
            let there = there.display();
            return Err(Misuse(format!(
                "{there} already exists, and replacing it invalidates every certificate; choose another --dir"
            ))
            .into());
        }
        fs::create_dir_all(&self.dir).with_context(|| format!("{} cannot be made", self.dir.display()))?;
        let ca = pki::create_ca(&self.cluster, Validity::days(self.days)?)?;
        write_private(&key, &ca.key_pem)?;
        write_public(&self.dir.join("cluster"), &format!("{}\n", self.cluster))?;
        write_public(&cert, &ca.cert_pem)
    }
}

impl Issue {
    fn run(self) -> Result<()> {
        let ca = Issued {
            cert_pem: read_authority(&self.dir, "ca.crt")?,
            key_pem: read_authority(&self.dir, "ca.key")?,
        };
        let (holder, issued) = match (&self.user, self.service.as_ref().zip(self.node.as_ref())) {
            (Some(user), _) => {
                (format!("user-{user}"), pki::issue_to_person(&ca, user, Validity::days(self.days)?)?)
            }
            (None, Some((service, node))) => {
                (format!("{service}-{node}"), self.issue_to_process(&ca, service, node)?)
            }
            (None, None) => {
                return Err(Misuse("give the owner: --service and --node, or --user".to_owned()).into());
            }
        };
        let file = |ending| self.dir.join(format!("{holder}.{ending}"));
        write_private(&file("key"), &issued.key_pem)?;
        write_public(&file("crt"), &issued.cert_pem)
    }

    fn issue_to_process(&self, ca: &Issued, service: &str, node: &str) -> Result<Issued> {
        let cluster = read_authority(&self.dir, "cluster")?;
        let (addresses, dns_names) = split(&self.addresses);
        let leaf = Leaf {
            identity: Identity::new(cluster.trim(), service, node)?,
            dns_names,
            addresses,
            validity: Validity::days(self.days)?,
        };
        pki::issue(ca, &leaf).with_context(|| format!("no certificate for {}", leaf.identity))
    }
}

/// The hashes that the servers have.
const TOKENS: &str = "tokens.toml";

fn known_tokens(dir: &Path) -> Result<String> {
    known(&dir.join(TOKENS))
}

/// The text of a file, which is empty before there is one.
fn known(known: &Path) -> Result<String> {
    match read_text(known) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.with_context(|| format!("{} cannot be read", known.display())),
    }
}

impl NewToken {
    fn run(self) -> Result<()> {
        let known = self.dir.join(TOKENS);
        let refused = |error| Misuse(format!("{}: {error}", known.display()));
        let file = self.dir.join(format!("{}.token", self.name));
        let mut text = known_tokens(&self.dir)?;
        // Whether there is one is not asked for: a new one is wanted in any case.
        if let (true, Ok(without)) = (self.replace, remove_token(&text, &self.name)) {
            text = without;
        } else if remove_token(&text, &self.name).is_ok() {
            let words = format!("{} has a token; --replace makes a new one and revokes it", self.name);
            return Err(Misuse(words).into());
        }
        let token = Token::generate();
        let longer = add_token(&text, &self.name, &token, self.role.into()).map_err(refused)?;
        // The secret first: a hash whose token nobody has would be refused as taken the next time.
        write_private(&file, &format!("{}\n", token.expose()))?;
        write_private(&known, &longer)
    }
}

impl NewSealingKey {
    fn run(self) -> Result<()> {
        let file = self.dir.join("sealing.toml");
        let longer = add_sealing_key(&known(&file)?, &self.name);
        let longer = longer.map_err(|error| Misuse(format!("{}: {error}", file.display())))?;
        write_private(&file, &longer)
    }
}

impl Revoked {
    fn run(self) -> Result<()> {
        let known = self.dir.join(TOKENS);
        let refused = |error| Misuse(format!("{}: {error}", known.display()));
        let shorter = remove_token(&known_tokens(&self.dir)?, &self.name).map_err(refused)?;
        write_private(&known, &shorter)?;
        // Its owner may have taken it along.
        let _gone = fs::remove_file(self.dir.join(format!("{}.token", self.name)));
        Ok(())
    }
}

fn split(hosts: &[String]) -> (Vec<IpAddr>, Vec<String>) {
    let addresses = hosts.iter().filter_map(|host| host.parse().ok()).collect();
    let names = hosts.iter().filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect();
    (addresses, names)
}

fn read_authority(dir: &Path, file: &str) -> Result<String> {
    let path = dir.join(file);
    match read_text(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (dir, path) = (dir.display(), path.display());
            Err(Misuse(format!(
                "{path} does not exist; create a CA: photon pki init --dir {dir} --cluster NAME"
            ))
            .into())
        }
        read => read.with_context(|| format!("{} cannot be read", path.display())),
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
    fn hosts_are_told_apart_into_addresses_and_names() {
        let hosts = ["127.0.0.1", "::1", "localhost", "db1.example.org"].map(str::to_owned);
        let (addresses, names) = split(&hosts);
        assert_eq!(addresses, ["127.0.0.1".parse::<IpAddr>().unwrap(), "::1".parse().unwrap()]);
        assert_eq!(names, ["localhost", "db1.example.org"]);
    }

    #[test]
    fn address_is_a_host_and_no_url() {
        for (text, accepted) in [
            ("10.0.0.1", true),
            ("::1", true),
            ("db1.example.org", true),
            ("https://10.0.0.1", false),
            ("10.0.0.1:7001", false),
            ("", false),
        ] {
            assert_eq!(host(text).is_ok(), accepted, "{text}");
        }
    }

    #[test]
    fn names_cannot_leave_the_folder() {
        for (text, accepted) in
            [("admin", true), ("db-1.a_b", true), ("../x", false), ("a/b", false), ("", false)]
        {
            assert_eq!(name(text).is_ok(), accepted, "{text}");
        }
    }
}
