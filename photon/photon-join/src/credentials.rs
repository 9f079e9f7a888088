//! A node's credential directory.

mod issue;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, Permissions},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use photon_join_proto::v1::File;
use photon_projects::MachineKeys;
use photon_runtime::{
    WholeFile,
    identity::IdentityError,
    pki::{Certified, PkiError},
    roster::{Listed, Roster},
};

pub(crate) use self::issue::is_due;
pub use self::issue::is_host_name;

/// Largest answer.
pub(crate) const BYTES_MAX: usize = 4 << 20;
/// The file by which processes know whose certificates count.
pub const ROSTER: &str = "machines.toml";
/// Who has it is a voter.
const AUTHORITY_KEY: &str = "ca.key";
const AUTHORITY: &str = "ca.crt";
/// By the key of this name, the cloud knows a machine.
pub(crate) const MACHINE_KEY: &str = "photon-join-1";

/// Why papers cannot be had or kept.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// A file cannot be read.
    #[error("{} cannot be read", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("{} cannot be written", file.display())]
    Unwritable {
        /// The file.
        file: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// A file would be outside the folder.
    #[error("the cloud has sent a file with the name {0:?}")]
    Name(String),
    /// The machine asks for what it is not given.
    #[error("{0:?} is no service of a new node")]
    Service(String),
    /// Its name cannot be in a certificate.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A certificate cannot be made.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// The folder where they are.
#[derive(Debug, Clone)]
pub struct CredentialStore(PathBuf);

impl CredentialStore {
    /// Those in this folder.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self(folder.into())
    }

    /// The file of the CA's key. A machine that has it is a voter, or is to become one.
    pub fn authority_key(&self) -> PathBuf {
        self.0.join(AUTHORITY_KEY)
    }

    /// Writes down what the cloud has sent, each file whole or not at all.
    ///
    /// # Errors
    /// When a name leads out of the folder, or a file cannot be written.
    pub fn keep(&self, files: &[File]) -> Result<(), CredentialError> {
        files.iter().try_for_each(|File { name, contents }| self.write(name, contents))
    }

    /// What all voters have in common, and so what a cloud can be rebuilt with.
    ///
    /// # Errors
    /// When this is no voter, or a file cannot be read.
    pub fn cloud_keys(&self) -> Result<Vec<File>, CredentialError> {
        Ok([self.shared()?, self.for_voters()?].concat())
    }

    /// Who is in the cloud, as this machine has heard last; nobody before it has heard anything.
    ///
    /// # Errors
    /// When the file is there, and cannot be used.
    pub fn roster(&self) -> Result<Roster, CredentialError> {
        let file = self.0.join(ROSTER);
        if !file.exists() {
            return Ok(Roster::default());
        }
        Roster::parse(&read(&file)?)
            .map_err(|error| CredentialError::Unreadable { file, source: io::Error::other(error) })
    }

    /// Has the roster name all keys of this machine, so that its processes can call each other before any database answers.
    ///
    /// # Errors
    /// When the folder cannot be read or written.
    pub fn name_own_keys(&self, name: &str, address: IpAddr) -> Result<(), CredentialError> {
        let mut roster = self.roster()?;
        if !roster.machines.iter().any(|machine| machine.name == name) {
            let (name, voter) = (name.to_owned(), self.authority_key().exists());
            roster.machines.push(Listed { name, address, voter, keys: [].into() });
        }
        for own in roster.machines.iter_mut().filter(|machine| machine.name == name) {
            own.address = address;
            own.keys.extend(self.keys()?.into_values());
        }
        self.write(ROSTER, roster.text().as_bytes())
    }

    /// The keys of all certificates here, also of those that people have issued.
    ///
    /// # Errors
    /// When the folder cannot be read.
    pub fn keys(&self) -> Result<MachineKeys, CredentialError> {
        Ok(self.certificates()?.into_iter().map(|(name, it)| (name, it.key_sha256)).collect())
    }

    /// Every certificate but the CA's, by what its files are called. What only has the name of one is left out.
    pub(crate) fn certificates(&self) -> Result<Vec<(String, Certified)>, CredentialError> {
        let unreadable = |source| CredentialError::Unreadable { file: self.0.clone(), source };
        let mut certificates = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.file_name().to_string_lossy().into_owned();
            if let Some(name) = file.strip_suffix(".crt").filter(|_| file != AUTHORITY)
                && let Ok(certified) = Certified::of_pem(&self.text(&file)?)
            {
                certificates.push((name.to_owned(), certified));
            }
        }
        Ok(certificates)
    }

    pub(crate) fn authority_pem(&self) -> Result<String, CredentialError> {
        self.text(AUTHORITY)
    }

    pub(crate) fn text(&self, name: &str) -> Result<String, CredentialError> {
        read(&self.0.join(name))
    }

    /// Writes a file, unless it is so already.
    pub(crate) fn write(&self, name: &str, contents: &[u8]) -> Result<(), CredentialError> {
        if Path::new(name).file_name().is_none_or(|plain| plain != name) {
            return Err(CredentialError::Name(name.to_owned()));
        }
        let file = self.0.join(name);
        if fs::read(&file).is_ok_and(|found| found == contents) {
            return Ok(());
        }
        let written = WholeFile::create(&file).and_then(|whole| {
            let mut open = whole.file()?;
            open.write_all(contents)?;
            // These are no secrets, and processes of another user read them.
            if name == ROSTER || name.strip_suffix(".crt").is_some() {
                open.set_permissions(Permissions::from_mode(0o644))?;
            }
            whole.finish()
        });
        written.map_err(|source| CredentialError::Unwritable { file, source })
    }
}

fn read(file: &Path) -> Result<String, CredentialError> {
    fs::read_to_string(file).map_err(|source| CredentialError::Unreadable { file: file.to_owned(), source })
}

pub(crate) fn file(name: &str, text: String) -> File {
    File { name: name.to_owned(), contents: text.into() }
}
