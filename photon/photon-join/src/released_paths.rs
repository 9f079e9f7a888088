//! Checks that the paths of release 0.3.0 still resolve. The API check compares the items behind them.

#[allow(deprecated, unused_imports, reason = "the imports are the check")]
use crate::{
    Absence, Absences, AskError, BACKUP_DUE_FILE, CONTEXT_FILE, CONTROL_NAMESPACE, Config, CredentialError,
    CredentialStore, FILE_DESCRIPTOR_SET, File, JoinConfig, JoinError, JoinRequest, JoinResponse, JoinToken,
    JoinTokenError, Key, LAST_BACKUP_FILE, LOCAL_SCHEDULE_FILE, NoQuorum, PORT, PROBED_PORTS, Papers,
    PapersError, PhotonJoin, ROSTER, SERVICES, ask,
    backends::{CHAINFIRE_SERVICES_FILE, MIGRATED_SERVICES_FILE, StoreSettings, config_file},
    cloud, is_host_name, is_removed, join_service_address, login, main,
    problems::{
        NodeRow, Prober, ProcessRow, Quorum, error, is_error, notices, role_in_chainfire, skipped, warning,
    },
    reached_at, request_admission, resume_restored_schedules, validate_backup_name,
};
