//! `photon vm key`: manages the SSH public keys that are installed in instances.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::output::Row;
use plasmavmc_proto::v1::{
    DeleteKeyPairRequest, ImportKeyPairRequest, Instance, InstanceKeys, KeyPair, ListKeyPairsRequest,
    UpdateInstanceKeysRequest,
};
use serde::Serialize;
use tonic::Status;

use super::{Session, check_response, collect_pages, instance, name_or_id, parse, text_file};
use crate::{failure::Misuse, outcome::report, selection::list::ProjectRow};

/// The default file names of `ssh-keygen`, in order of preference.
const DEFAULT_KEY_FILES: [&str; 3] = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"];
/// The header of an RFC 4716 public key, as written by PuTTY.
const RFC_4716: &str = "---- BEGIN SSH2 PUBLIC KEY";
/// Text that marks a PEM or OpenSSH private key.
const PRIVATE_KEY_MARKER: &str = "PRIVATE KEY-----";

/// Subcommands for keys.
#[derive(Debug, Subcommand)]
pub(super) enum KeyCommand {
    /// Import a public key. The private key is not uploaded.
    Import(Import),
    /// List keys.
    List,
    /// Let a key log in to an instance. Needs the guest agent.
    Attach(Authorization),
    /// Stop a key from logging in to an instance. Needs the guest agent.
    Detach(Authorization),
    /// Delete a key. Instances that have it keep it.
    Delete {
        /// Key name or ID.
        key: String,
    },
}

/// A key and an instance.
#[derive(Debug, Args)]
pub(super) struct Authorization {
    /// Key name. "(launch)" is the key of `photon vm ssh` that the instance was launched with.
    key: String,
    /// Instance name or ID.
    instance: String,
}

/// Specification of a key.
#[derive(Debug, Args)]
pub(super) struct Import {
    /// Public key file. Default: ~/.ssh/id_ed25519.pub, id_ecdsa.pub or id_rsa.pub.
    file: Option<PathBuf>,
    /// Key name. Default: the key's comment, usually your user and host name.
    #[arg(long)]
    name: Option<String>,
}

/// Output row for a key, with the API's field names.
#[derive(Debug, Serialize)]
struct KeyRow {
    id: String,
    project_id: String,
    name: String,
    public_key: String,
    fingerprint: String,
    created_unix_ms: i64,
}

impl From<KeyPair> for KeyRow {
    fn from(key: KeyPair) -> Self {
        let KeyPair { id, project_id, name, public_key, fingerprint, created_unix_ms, .. } = key;
        Self { id, project_id, name, public_key, fingerprint, created_unix_ms }
    }
}

impl ProjectRow for KeyRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] = &["KEY", "FINGERPRINT"];

    fn cells(&self) -> Vec<String> {
        vec![name_or_id(&self.name, &self.id), self.fingerprint.clone()]
    }
}

async fn authorize(args: Authorization, is_accepted: bool, session: &Session) -> Result<()> {
    let Authorization { key, instance: name } = args;
    let Instance { id, mut key_pairs, .. } = instance::find(&name, session).await?;
    if !is_accepted && !key_pairs.contains(&key) {
        return Err(Status::not_found(format!("instance {name} has no key {key}")).into());
    }
    key_pairs.retain(|other| *other != key);
    key_pairs.extend(is_accepted.then(|| key.clone()));
    let keys = Some(InstanceKeys { key_pairs, ..InstanceKeys::default() });
    let request = UpdateInstanceKeysRequest { project: session.project(), instance: id, keys };
    let response = session.client.instances().update_instance_keys(session.request(request)).await;
    check_response(response, || format!("the keys of instance {name} were not changed"))?;
    let state = if is_accepted { "accepts" } else { "no longer accepts" };
    Ok(report(&format!("{name} {state} key {key}"))?)
}

/// Runs a `photon vm key` subcommand.
pub(super) async fn run(command: KeyCommand, session: &Session) -> Result<()> {
    let mut key_pairs = session.client.key_pairs();
    match command {
        KeyCommand::Import(Import { file, name }) => {
            let home = env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
            let (file, public_key) = read_public_key(file.as_deref(), &home.join(".ssh"))?;
            let name = name.unwrap_or_else(|| default_key_name(&file, &public_key));
            let request = ImportKeyPairRequest {
                project: session.project(),
                name: name.clone(),
                public_key,
                ..Default::default()
            };
            let response = key_pairs.import_key_pair(session.request(request)).await;
            let key_pair = check_response(response, || format!("key {name} was not created"))?;
            Ok(session.output.row(&KeyRow::from(key_pair))?)
        }
        KeyCommand::Attach(args) => authorize(args, true, session).await,
        KeyCommand::Detach(args) => authorize(args, false, session).await,
        KeyCommand::List => {
            let keys = collect_pages(async |page_token| {
                let request = ListKeyPairsRequest { project: session.project(), page_size: 0, page_token };
                let response = session.client.key_pairs().list_key_pairs(session.request(request)).await;
                let page = check_response(response, || "the keys cannot be listed".to_owned())?;
                Ok((page.key_pairs, page.next_page_token))
            });
            let rows: Vec<_> = keys.await?.into_iter().map(KeyRow::from).collect();
            session.print_list(&rows).await
        }
        KeyCommand::Delete { key } => {
            let request = DeleteKeyPairRequest { project: session.project(), key_pair: key.clone() };
            let response = key_pairs.delete_key_pair(session.request(request)).await;
            check_response(response, || format!("key {key} was not deleted"))?;
            Ok(report(&format!("deleted {key}"))?)
        }
    }
}

/// Reads the public key in `file` or, by default, in the first default key file in `dir`. Returns the path
/// and the key.
fn read_public_key(file: Option<&Path>, dir: &Path) -> Result<(PathBuf, String)> {
    let default_file = || DEFAULT_KEY_FILES.iter().map(|name| dir.join(name)).find(|file| file.exists());
    let Some(file) = file.map(Path::to_owned).or_else(default_file) else {
        let message =
            format!("no public key found in {}; to create one: ssh-keygen -t ed25519", dir.display());
        return Err(Misuse(message).into());
    };
    let data = fs::read(&file).with_context(|| format!("{} cannot be read", file.display()))?;
    let text = text_file::decode(&data).unwrap_or_default();
    let path = file.display();
    if text.contains(PRIVATE_KEY_MARKER) {
        let message =
            format!("{path} is your private key and must stay secret; the public key is in {path}.pub");
        return Err(Misuse(message).into());
    }
    if text.trim_start().starts_with(RFC_4716) {
        return Ok((file, text));
    }
    let keys: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    match keys[..] {
        [key] => Ok((file, key.to_owned())),
        _ => {
            let message = format!(
                "{path} has {} lines with keys; expected one, such as in ~/.ssh/id_ed25519.pub",
                keys.len()
            );
            Err(Misuse(message).into())
        }
    }
}

/// Derives a key's name from its comment or, failing that, from its file name.
fn default_key_name(file: &Path, public_key: &str) -> String {
    let comment = public_key.splitn(3, [' ', '\t']).nth(2).filter(|_| !public_key.contains(RFC_4716));
    let comment = parse::slugify(comment.unwrap_or_default());
    let file = file.file_stem().map(|stem| parse::slugify(&stem.to_string_lossy())).unwrap_or_default();
    if comment.is_empty() { file } else { comment }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBVd ada@laptop";

    #[test]
    fn default_key_file_prefers_ed25519() {
        let dir = tempfile::tempdir().unwrap();
        let read_key =
            |file: Option<&Path>| read_public_key(file, dir.path()).map_err(|error| error.to_string());
        assert!(read_key(None).unwrap_err().ends_with("ssh-keygen -t ed25519"));
        let rsa = dir.path().join("id_rsa.pub");
        fs::write(&rsa, "ssh-rsa AAAA ada\n").unwrap();
        assert_eq!(read_key(None).unwrap().0, rsa);
        fs::write(dir.path().join("id_ed25519.pub"), format!("{KEY}\n")).unwrap();
        assert_eq!(read_key(None).unwrap().1, KEY);
        assert_eq!(read_key(Some(&rsa)).unwrap().1, "ssh-rsa AAAA ada");
    }

    #[test]
    fn private_key_is_not_sent() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("id_ed25519");
        for text in ["-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNza\n", "", "one\ntwo\n"] {
            fs::write(&file, text).unwrap();
            assert!(read_public_key(Some(&file), dir.path()).is_err(), "{text}");
        }
    }

    #[test]
    fn default_name_uses_comment_or_file_name() {
        let file = Path::new("/home/ada/.ssh/id_ed25519.pub");
        assert_eq!(default_key_name(file, KEY), "ada-laptop");
        assert_eq!(default_key_name(file, "ssh-ed25519 AAAAC3Nza"), "id-ed25519");
    }
}
