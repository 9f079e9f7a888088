//! A node's credential directory.

mod authority;
mod issue;
mod parse_cache;
#[cfg(test)]
mod tests;
mod users;

use std::{
    fs::{self, Permissions},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

use photon_join_proto::v1::File;
use photon_projects::MachineKeys;
use photon_runtime::{
    WholeFile,
    identity::IdentityError,
    moves::MOVES_FILE,
    pki::{Certified, PkiError},
    roster::{REMOVED_FILE, Roster, RosterNode},
};

use self::parse_cache::ParseCache;
pub(crate) use self::{
    authority::CA_DAYS,
    issue::{VOTER_FILES, is_managed},
};
pub use self::{
    authority::CA_RENEWED_FILE,
    issue::{is_host_name, is_renewal_due},
};
use crate::{addresses::CLAIMS_FILE, secrets::PEERS_FILE};

/// Maximum size of a join or refresh response.
pub(crate) const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// File name of the roster, which lists the nodes and the keys that processes accept from them.
pub const ROSTER: &str = "machines.toml";
/// The CA's private key. A node that has this file is a voter.
pub(crate) const CA_KEY_FILE: &str = "ca.key";
/// The CA's certificate.
pub const CA_CERT_FILE: &str = "ca.crt";
/// Name of the key that identifies a node to the cloud.
pub const NODE_KEY: &str = "photon-join-1";

/// The secret files that services read, apart from their own keys and the gossip keys.
const SERVICE_SECRETS: [&str; 2] = ["sealing.toml", "tokens.toml"];

/// An error from reading, writing or issuing credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// A file cannot be read.
    #[error("{} cannot be read", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("{} cannot be written", file.display())]
    Unwritable {
        /// The file.
        file: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file name points outside the credential directory.
    #[error("the cloud sent a file with the invalid name {0:?}")]
    Name(String),
    /// A node requested a certificate for a service that is not in [`crate::SERVICES`].
    #[error("a joining node cannot request a certificate for service {0:?}")]
    Service(String),
    /// A name is not valid in a certificate identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A certificate or key operation failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// The directory that holds a node's certificates, keys and shared secrets.
#[derive(Debug, Clone)]
pub struct CredentialStore {
    dir: PathBuf,
    certificates: ParseCache<Certified>,
    rosters: ParseCache<Roster>,
}

impl CredentialStore {
    /// Returns a store for the credentials in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), certificates: ParseCache::default(), rosters: ParseCache::default() }
    }

    /// Returns the path of the CA's private key. A node that has this file is a voter or is about to become
    /// one.
    pub fn authority_key(&self) -> PathBuf {
        self.dir.join(CA_KEY_FILE)
    }

    /// Whether this node has the CA key.
    pub fn is_voter(&self) -> bool {
        self.authority_key().exists()
    }

    /// Keeps other processes from changing several files at the same time, until the result is dropped.
    pub(crate) fn lock(&self) -> Result<fs::File, CredentialError> {
        let lock = fs::File::open(&self.dir).and_then(|dir| dir.lock().map(|()| dir));
        lock.map_err(|source| CredentialError::Unwritable { file: self.dir.clone(), source })
    }

    /// Writes files received from the cloud, each one atomically.
    ///
    /// # Errors
    /// If a name points outside the directory, or a file cannot be written.
    pub fn write_files(&self, files: &[File]) -> Result<(), CredentialError> {
        files.iter().try_for_each(|File { name, contents }| self.write(name, contents))
    }

    /// Returns the files that all voters share, which are needed to rebuild the cloud.
    ///
    /// # Errors
    /// If this node is not a voter, or a file cannot be read.
    pub fn cloud_keys(&self) -> Result<Vec<File>, CredentialError> {
        let _lock = self.lock();
        let mut files = [self.shared_files()?, self.voter_files()?].concat();
        files.extend(self.ledger().unwrap_or_default().to_file());
        files.extend(self.notices_for_backup()?);
        Ok(files)
    }

    /// Returns the last roster that this node stored, or an empty one if it has none yet.
    ///
    /// # Errors
    /// If the file exists but cannot be read or parsed.
    pub fn roster(&self) -> Result<Roster, CredentialError> {
        let file = self.dir.join(ROSTER);
        if !file.exists() {
            return Ok(Roster::default());
        }
        self.rosters
            .parse(ROSTER, read(&file)?, Roster::parse)
            .map_err(|error| CredentialError::Unreadable { file, source: io::Error::other(error) })
    }

    /// Adds this node's keys to its roster, so that its processes can call each other before any database is
    /// available.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn add_own_keys_to_roster(&self, name: &str, address: IpAddr) -> Result<(), CredentialError> {
        let mut roster = self.roster()?;
        if !roster.machines.iter().any(|node| node.name == name) {
            let name = name.to_owned();
            let voter = self.authority_key().exists();
            roster.machines.push(RosterNode { name, address, voter, keys: [].into() });
        }
        for entry in roster.machines.iter_mut().filter(|node| node.name == name) {
            entry.address = address;
            entry.keys.extend(self.keys()?.into_values());
        }
        self.write(ROSTER, roster.text().as_bytes())
    }

    /// Returns the key hashes of the certificates in the directory, including manually issued ones.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn keys(&self) -> Result<MachineKeys, CredentialError> {
        Ok(self
            .certificates()?
            .into_iter()
            .map(|(name, certificate)| (name, certificate.key_sha256))
            .chain(self.inherited_user_keys()?)
            .collect())
    }

    /// Returns every certificate except the CA's, with its file stem. Skips `.crt` files that do not parse.
    pub fn certificates(&self) -> Result<Vec<(String, Certified)>, CredentialError> {
        let unreadable = |source| CredentialError::Unreadable { file: self.dir.clone(), source };
        let mut certificates = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.file_name().to_string_lossy().into_owned();
            if let Some(name) = file.strip_suffix(".crt").filter(|_| file != CA_CERT_FILE)
                && let Ok(certificate) =
                    self.certificates.parse(&file, self.read_text(&file)?, Certified::of_pem)
            {
                certificates.push((name.to_owned(), certificate));
            }
        }
        Ok(certificates)
    }

    /// Returns the CA's certificate.
    pub fn authority_pem(&self) -> Result<String, CredentialError> {
        self.read_text(CA_CERT_FILE)
    }

    /// Returns the private key that identifies this node.
    pub fn node_private_key(&self) -> Result<String, CredentialError> {
        self.read_text(&format!("{NODE_KEY}.key"))
    }

    /// Reads a file of the directory.
    pub fn read_text(&self, name: &str) -> Result<String, CredentialError> {
        read(&self.dir.join(name))
    }

    /// Reads a file that the operator may have saved in another encoding.
    pub(crate) fn read_edited(&self, name: &str) -> Result<String, CredentialError> {
        let file = self.dir.join(name);
        photon_runtime::read_text(&file).map_err(|source| CredentialError::Unreadable { file, source })
    }

    pub(crate) fn read_optional(&self, name: &str) -> Result<Option<String>, CredentialError> {
        match self.read_text(name) {
            Err(CredentialError::Unreadable { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Atomically writes a file, unless it already has these contents. A secret file keeps its owner.
    pub fn write(&self, name: &str, contents: &[u8]) -> Result<(), CredentialError> {
        if Path::new(name).file_name().is_none_or(|base_name| base_name != name) {
            return Err(CredentialError::Name(name.to_owned()));
        }
        let file = self.dir.join(name);
        if fs::read(&file).is_ok_and(|current| current == contents) {
            return Ok(());
        }
        let result = WholeFile::create(&file).and_then(|atomic_file| {
            let mut handle = atomic_file.file()?;
            handle.write_all(contents)?;
            // These files are not secret, and processes running as another user read them.
            if [ROSTER, REMOVED_FILE, PEERS_FILE, CLAIMS_FILE, MOVES_FILE, authority::CLOUD_ID_FILE]
                .contains(&name)
                || name.strip_suffix(".crt").is_some()
            {
                handle.set_permissions(Permissions::from_mode(0o644))?;
            } else if SERVICE_SECRETS.contains(&name) || file.extension().is_some_and(|end| end == "keys") {
                keep_owner(&handle, &file)?;
            } else {
                // Root may run a command in another user's cloud. No service reads these files.
                keep_owner(&handle, &self.dir).ok();
            }
            atomic_file.finish()
        });
        result.map_err(|source| CredentialError::Unwritable { file, source })
    }
}

/// Gives a new file the owner of `model`, if that exists.
fn keep_owner(handle: &fs::File, model: &Path) -> io::Result<()> {
    let Ok(model) = fs::metadata(model) else { return Ok(()) };
    if model.uid() == handle.metadata()?.uid() {
        return Ok(());
    }
    fchown(handle, Some(model.uid()), Some(model.gid())).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("its owner cannot be kept ({error}); update the units: photon up --install"),
        )
    })
}

fn read(file: &Path) -> Result<String, CredentialError> {
    fs::read_to_string(file).map_err(|source| CredentialError::Unreadable { file: file.to_owned(), source })
}

/// Builds a credential file for another node.
pub fn file(name: &str, text: String) -> File {
    File { name: name.to_owned(), contents: text.into() }
}
