//! The `photon-join` process, and the stable Rust paths of a cloud's control plane.
//!
//! This crate is a facade. The server is in `photon-control`. Join tokens, credentials and the checks for
//! problems are in `photon-cluster`, because the CLI uses them too.

mod deprecated;
mod released_paths;

pub use photon_cluster::{
    Absence, Absences, BACKUP_DUE_FILE, CONTEXT_FILE, CONTROL_NAMESPACE, CredentialError, CredentialStore,
    FILE_DESCRIPTOR_SET, File, JoinError, JoinRequest, JoinResponse, JoinToken, JoinTokenError, Key,
    LAST_BACKUP_FILE, LOCAL_SCHEDULE_FILE, NoQuorum, PORT, PROBED_PORTS, ROSTER, SERVICES, cloud,
    is_host_name, is_removed, join_service_address, login, request_admission, resume_restored_schedules,
    validate_backup_name,
};
pub use photon_control::{Config, JoinConfig, PhotonJoin, main};

/// Reads the metadata backends of a node's services from their configuration files.
pub mod backends {
    pub use photon_cluster::backends::{
        CHAINFIRE_SERVICES_FILE, MIGRATED_SERVICES_FILE, StoreSettings, config_file,
    };
}

/// The probes and rules behind the list of problems, which the CLI also runs.
pub mod problems {
    pub use photon_cluster::problems::{
        NodeRow, Prober, ProcessRow, Quorum, error, is_error, notices, role_in_chainfire, skipped, warning,
    };
}

// Aliases for names from earlier releases.
#[allow(deprecated, reason = "keeps the released paths")]
pub use self::deprecated::{ask, reached_at};
#[doc(hidden)]
pub use self::{CredentialError as PapersError, CredentialStore as Papers, JoinError as AskError};
