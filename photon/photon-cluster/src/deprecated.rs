//! Deprecated aliases for names from earlier releases.

use std::net::IpAddr;

use crate::{CredentialError, CredentialStore, File};

impl CredentialStore {
    /// Former name of [`Self::write_files`].
    #[deprecated(note = "use `write_files`")]
    pub fn keep(&self, files: &[File]) -> Result<(), CredentialError> {
        self.write_files(files)
    }

    /// Former name of [`Self::add_own_keys_to_roster`].
    #[deprecated(note = "use `add_own_keys_to_roster`")]
    pub fn name_own_keys(&self, name: &str, address: IpAddr) -> Result<(), CredentialError> {
        self.add_own_keys_to_roster(name, address)
    }
}
