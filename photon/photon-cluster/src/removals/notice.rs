//! Signs, stores and verifies removal notices.
//!
//! `photon node recover` signs one notice per lost voter with the survivor's node key. A node that is rebuilt
//! from a backup has new keys, so the backup carries a notice that its author signed in advance. That notice
//! applies to every voter that still has the author in its roster.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_join_proto::v1::{File, RemovalNotice};
use photon_projects::Machine;
use photon_runtime::{
    pki::{is_proof, prove, public_key, sha256_hex},
    roster::{REMOVED_FILE, Roster},
};

use crate::credentials::{CredentialError, CredentialStore, NODE_KEY, file};

/// Has one notice per line: the signer and the signature in Base64, and the removed key, separated by commas.
const NOTICES_FILE: &str = "removal-notices";
/// Older notices are dropped.
const NOTICES_MAX: usize = 100;

impl CredentialStore {
    /// Signs and stores a notice that stops the voter `node` when it reaches this cloud.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn record_removal(&self, node: &Machine) -> Result<(), CredentialError> {
        let Some(key) = node.keys.get(NODE_KEY).filter(|key| !key.is_empty()) else { return Ok(()) };
        self.write_files(&[self.notices_with(key)?])
    }

    /// Returns the message for the operator if a recovery has removed this node.
    pub fn removal(&self) -> Option<String> {
        self.read_text(REMOVED_FILE).ok()
    }

    /// Returns the notices for a node that is rebuilt from this node's backup. A cloud without an address has
    /// no other voters and needs none.
    pub(crate) fn notices_for_backup(&self) -> Result<Option<File>, CredentialError> {
        let has_address = !self.roster()?.machines.is_empty();
        has_address.then(|| self.notices_with("")).transpose()
    }

    /// Returns the stored notices for another node of this cloud.
    pub fn notices_file(&self) -> Option<File> {
        self.read_text(NOTICES_FILE).ok().map(|text| file(NOTICES_FILE, text))
    }

    /// Skips damaged lines, which must not prevent a recovery or a backup.
    pub(super) fn notices(&self) -> Vec<RemovalNotice> {
        self.read_text(NOTICES_FILE).unwrap_or_default().lines().filter_map(parse).collect()
    }

    /// Returns the public key that identifies this node.
    pub fn node_public_key(&self) -> Result<Vec<u8>, CredentialError> {
        Ok(public_key(&self.node_private_key()?)?)
    }

    fn notices_with(&self, removed_key: &str) -> Result<File, CredentialError> {
        let mut notices = self.notices();
        notices.push(RemovalNotice {
            removed_key_sha256: removed_key.to_owned(),
            signer: self.node_public_key()?.into(),
            signature: prove(&self.node_private_key()?, &message_to_sign(removed_key))?.into(),
        });
        let newest = &notices[notices.len().saturating_sub(NOTICES_MAX)..];
        Ok(file(NOTICES_FILE, newest.iter().map(render).collect()))
    }
}

/// Whether a notice removes the voter with this key and roster.
pub(super) fn applies(notice: &RemovalNotice, own_key: &str, roster: &Roster) -> bool {
    let signer = sha256_hex(&notice.signer);
    ["", own_key].contains(&notice.removed_key_sha256.as_str())
        && roster.machines.iter().any(|node| node.voter && node.keys.contains(&signer))
        && is_proof(&notice.signer, &message_to_sign(&notice.removed_key_sha256), &notice.signature)
}

fn message_to_sign(removed_key: &str) -> Vec<u8> {
    format!("photon-join removal {removed_key}").into_bytes()
}

fn render(notice: &RemovalNotice) -> String {
    let signer = STANDARD.encode(&notice.signer);
    let signature = STANDARD.encode(&notice.signature);
    format!("{signer},{signature},{}\n", notice.removed_key_sha256)
}

fn parse(line: &str) -> Option<RemovalNotice> {
    let mut fields = line.split(',');
    Some(RemovalNotice {
        signer: STANDARD.decode(fields.next()?).ok()?.into(),
        signature: STANDARD.decode(fields.next()?).ok()?.into(),
        removed_key_sha256: fields.next()?.to_owned(),
    })
}
