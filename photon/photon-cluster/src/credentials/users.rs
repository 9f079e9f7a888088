//! Carries the certificates of `photon pki issue --user` over to a rebuilt cloud.
//!
//! A backup has only its own voter's files. For the other voters, the node records have the hashes of the keys,
//! and the roster needs no more. Each such hash gets a file, whose deletion revokes the certificate.

use std::fs;

use photon_join_proto::v1::File;
use photon_projects::{Machine, MachineKeys};

use super::{CredentialError, CredentialStore, file};

const PREFIX: &str = "user-";
const HASH_SUFFIX: &str = ".sha256";
/// Leaves space for the services' keys in a node's record, which holds 1,000.
const KEYS_MAX: usize = 980;

impl CredentialStore {
    /// Returns the users' certificates and inherited key hashes, without any private key.
    pub fn user_files(&self) -> Result<Vec<File>, CredentialError> {
        let files = self.read_user_files(".crt")?.into_iter().chain(self.inherited_user_keys()?);
        Ok(files.map(|(name, text)| file(&name, text)).collect())
    }

    /// Accepts the user certificates that a lost voter had. Returns the names of those that do not fit.
    pub fn inherit_user_keys(&self, voter: &Machine) -> Result<Vec<String>, CredentialError> {
        let mut keys = self.keys()?;
        let mut omitted = Vec::new();
        for (name, hash) in voter.keys.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
            if keys.values().any(|known| known == hash) {
                continue;
            }
            if keys.len() >= KEYS_MAX {
                omitted.push(name.clone());
                continue;
            }
            let file_name = format!("{}@{}{HASH_SUFFIX}", name.trim_end_matches(HASH_SUFFIX), voter.name);
            self.write(&file_name, hash.as_bytes())?;
            keys.insert(file_name, hash.clone());
        }
        Ok(omitted)
    }

    pub(super) fn inherited_user_keys(&self) -> Result<MachineKeys, CredentialError> {
        self.read_user_files(HASH_SUFFIX)
    }

    fn read_user_files(&self, suffix: &str) -> Result<MachineKeys, CredentialError> {
        let unreadable = |source| CredentialError::Unreadable { file: self.dir.clone(), source };
        let mut files = MachineKeys::new();
        for entry in fs::read_dir(&self.dir).map_err(unreadable)? {
            let name = entry.map_err(unreadable)?.file_name().to_string_lossy().into_owned();
            if name.starts_with(PREFIX) && name.ends_with(suffix) {
                let text = self.read_text(&name)?;
                files.insert(name, text);
            }
        }
        Ok(files)
    }
}
