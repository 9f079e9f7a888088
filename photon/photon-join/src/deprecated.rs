//! Deprecated aliases for names from earlier releases.

use std::net::{IpAddr, SocketAddr};

use crate::{
    CredentialError, CredentialStore, File, JoinError, JoinRequest, JoinResponse, JoinToken,
    join_service_address, request_admission,
};

/// Former name of [`request_admission`].
#[deprecated(note = "use `request_admission`")]
pub fn ask(token: &JoinToken, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    request_admission(token, request)
}

/// Former name of [`join_service_address`].
#[deprecated(note = "use `join_service_address`")]
pub fn reached_at(address: IpAddr) -> SocketAddr {
    join_service_address(address)
}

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

// The API check skips hidden names.
const _: Option<(&crate::Papers, &crate::PapersError, &crate::AskError)> = None;
