//! `photon vm key`: public keys of SSH, whose owners may log in to new instances.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::output::Row;
use plasmavmc_proto::v1::{DeleteKeyPairRequest, ImportKeyPairRequest, KeyPair, ListKeyPairsRequest};
use serde::Serialize;

use super::{Session, all, answer, called, parse, text_file};
use crate::{failure::Misuse, outcome::report};

/// What `ssh-keygen` calls the files, the best one first.
const USUAL: [&str; 3] = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"];
/// How PuTTY's public keys begin.
const RFC_4716: &str = "---- BEGIN SSH2 PUBLIC KEY";
/// What is in every file with a private key.
const PRIVATE: &str = "PRIVATE KEY-----";

/// Subcommands for keys.
#[derive(Debug, Subcommand)]
pub(super) enum KeyVerb {
    /// Import a public key. The private key is not uploaded.
    Import(Import),
    /// List keys.
    List,
    /// Delete a key. Instances that have it keep it.
    Delete {
        /// Key name or ID.
        key: String,
    },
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

/// A key, as the API has it.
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

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] = &["KEY", "FINGERPRINT"];

    fn cells(&self) -> Vec<String> {
        vec![called(&self.name, &self.id), self.fingerprint.clone()]
    }
}

/// Carries out a verb on keys.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: KeyVerb, session: &Session) -> Result<()> {
    let mut key_pairs = session.client.key_pairs();
    match verb {
        KeyVerb::Import(Import { file, name }) => {
            let home = env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
            let (file, public_key) = read(file.as_deref(), &home.join(".ssh"))?;
            let name = name.unwrap_or_else(|| name_of(&file, &public_key));
            let request = ImportKeyPairRequest {
                project: session.project(),
                name: name.clone(),
                public_key,
                ..Default::default()
            };
            let imported = key_pairs.import_key_pair(session.request(request)).await;
            let imported = answer(imported, || format!("key {name} was not created"))?;
            Ok(session.output.row(&KeyRow::from(imported))?)
        }
        KeyVerb::List => {
            let keys = all(async |page_token| {
                let request = ListKeyPairsRequest { project: session.project(), page_size: 0, page_token };
                let listed = session.client.key_pairs().list_key_pairs(session.request(request)).await;
                let page = answer(listed, || "the keys cannot be listed".to_owned())?;
                Ok((page.key_pairs, page.next_page_token))
            });
            Ok(session.output.rows(&keys.await?.into_iter().map(KeyRow::from).collect::<Vec<_>>())?)
        }
        KeyVerb::Delete { key } => {
            let request = DeleteKeyPairRequest { project: session.project(), key_pair: key.clone() };
            let deleted = key_pairs.delete_key_pair(session.request(request)).await;
            answer(deleted, || format!("key {key} was not deleted"))?;
            Ok(report(&format!("deleted {key}"))?)
        }
    }
}

/// The public key in a file; without one, in the usual file of a folder.
fn read(file: Option<&Path>, folder: &Path) -> Result<(PathBuf, String)> {
    let usual = || USUAL.iter().map(|name| folder.join(name)).find(|file| file.exists());
    let Some(file) = file.map(Path::to_owned).or_else(usual) else {
        let words = format!("there is no key in {}; to make one: ssh-keygen -t ed25519", folder.display());
        return Err(Misuse(words).into());
    };
    let data = fs::read(&file).with_context(|| format!("{} cannot be read", file.display()))?;
    let text = text_file::decode(&data).unwrap_or_default();
    let shown = file.display();
    if text.contains(PRIVATE) {
        let words = format!(
            "{shown} is your private key, which nobody else may have; the public one is in {shown}.pub"
        );
        return Err(Misuse(words).into());
    }
    if text.trim_start().starts_with(RFC_4716) {
        return Ok((file, text));
    }
    let keys: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    match keys[..] {
        [key] => Ok((file, key.to_owned())),
        _ => {
            let words = format!(
                "{shown} has {} lines with keys; expected one, such as in ~/.ssh/id_ed25519.pub",
                keys.len()
            );
            Err(Misuse(words).into())
        }
    }
}

/// What a key is called that nobody has named: by its comment, or else by its file.
fn name_of(file: &Path, public_key: &str) -> String {
    let comment = parse::stem(
        public_key
            .splitn(3, [' ', '\t'])
            .nth(2)
            .filter(|_| !public_key.contains(RFC_4716))
            .unwrap_or_default(),
    );
    let file = file.file_stem().map(|stem| parse::stem(&stem.to_string_lossy())).unwrap_or_default();
    if comment.is_empty() { file } else { comment }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBVd ada@laptop";

    #[test]
    fn usual_file_is_found_and_the_best_key_comes_first() {
        let folder = tempfile::tempdir().unwrap();
        let found = |file: Option<&Path>| read(file, folder.path()).map_err(|error| error.to_string());
        assert!(found(None).unwrap_err().ends_with("ssh-keygen -t ed25519"));
        let rsa = folder.path().join("id_rsa.pub");
        fs::write(&rsa, "ssh-rsa AAAA ada\n").unwrap();
        assert_eq!(found(None).unwrap().0, rsa);
        fs::write(folder.path().join("id_ed25519.pub"), format!("{KEY}\n")).unwrap();
        assert_eq!(found(None).unwrap().1, KEY);
        assert_eq!(found(Some(&rsa)).unwrap().1, "ssh-rsa AAAA ada");
    }

    #[test]
    fn private_key_is_not_sent() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("id_ed25519");
        for text in ["-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNza\n", "", "one\ntwo\n"] {
            fs::write(&file, text).unwrap();
            assert!(read(Some(&file), folder.path()).is_err(), "{text}");
        }
    }

    #[test]
    fn key_is_called_after_its_owner() {
        let file = Path::new("/home/ada/.ssh/id_ed25519.pub");
        assert_eq!(name_of(file, KEY), "ada-laptop");
        assert_eq!(name_of(file, "ssh-ed25519 AAAAC3Nza"), "id-ed25519");
    }
}
