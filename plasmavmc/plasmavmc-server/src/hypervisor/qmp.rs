//! Messages of the QEMU Machine Protocol, named as in QEMU's schema, with only the members that PlasmaVMC
//! uses.
//!
//! Responses may have unknown members and states, which newer versions of QEMU add. A command without
//! arguments keeps its braces, because QEMU accepts `{}` but not `null`.

use qapi_spec::Empty;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::wire::commands;

commands! {
    AddFd: "add-fd" => AddfdInfo,
    BlockJobCancel: "block-job-cancel" => Empty,
    BlockResize: "block_resize" => Empty,
    BlockdevDel: "blockdev-del" => Empty,
    BlockdevMirror: "blockdev-mirror" => Empty,
    BlockdevSnapshotDeleteInternalSync: "blockdev-snapshot-delete-internal-sync" => IgnoredAny,
    Cont: "cont" => Empty,
    DeviceDel: "device_del" => Empty,
    Getfd: "getfd" => Empty,
    JobDismiss: "job-dismiss" => Empty,
    Migrate: "migrate" => Empty,
    MigrateIncoming: "migrate-incoming" => Empty,
    MigrateSetCapabilities: "migrate-set-capabilities" => Empty,
    NetdevDel: "netdev_del" => Empty,
    ObjectDel: "object-del" => Empty,
    QmpCapabilities: "qmp_capabilities" => Empty,
    QomList: "qom-list" => Vec<ObjectPropertyInfo>,
    QueryChardev: "query-chardev" => Vec<ChardevInfo>,
    QueryFdsets: "query-fdsets" => Vec<FdsetInfo>,
    QueryJobs: "query-jobs" => Vec<JobInfo>,
    QueryStatus: "query-status" => StatusInfo,
    QueryUuid: "query-uuid" => UuidInfo,
    Quit: "quit" => Empty,
    RemoveFd: "remove-fd" => Empty,
    Stop: "stop" => Empty,
    SystemPowerdown: "system_powerdown" => Empty,
    Transaction: "transaction" => Empty,
    XBlockdevChange: "x-blockdev-change" => Empty,
}

#[derive(Debug, Serialize)]
pub(super) struct AddFd {}

#[derive(Debug, Serialize)]
pub(super) struct BlockJobCancel {
    pub(super) device: String,
    pub(super) force: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct BlockResize {
    pub(super) node_name: String,
    pub(super) size: i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct BlockdevDel {
    pub(super) node_name: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct BlockdevMirror {
    pub(super) job_id: String,
    pub(super) device: String,
    pub(super) target: String,
    pub(super) sync: &'static str,
    pub(super) copy_mode: &'static str,
    pub(super) on_target_error: &'static str,
    pub(super) auto_dismiss: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct BlockdevSnapshotDeleteInternalSync {
    pub(super) device: String,
    pub(super) name: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Cont {}

#[derive(Debug, Serialize)]
pub(super) struct DeviceDel {
    pub(super) id: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Getfd {
    pub(super) fdname: String,
}

#[derive(Debug, Serialize)]
pub(super) struct JobDismiss {
    pub(super) id: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Migrate {
    pub(super) uri: String,
}

#[derive(Debug, Serialize)]
pub(super) struct MigrateIncoming {
    pub(super) uri: String,
}

#[derive(Debug, Serialize)]
pub(super) struct MigrateSetCapabilities {
    pub(super) capabilities: Vec<MigrationCapabilityStatus>,
}

#[derive(Debug, Serialize)]
pub(super) struct NetdevDel {
    pub(super) id: String,
}

#[derive(Debug, Serialize)]
pub(super) struct ObjectDel {
    pub(super) id: String,
}

#[derive(Debug, Serialize)]
pub(super) struct QmpCapabilities {}

#[derive(Debug, Serialize)]
pub(super) struct QomList {
    pub(super) path: String,
}

#[derive(Debug, Serialize)]
pub(super) struct QueryChardev {}

#[derive(Debug, Serialize)]
pub(super) struct QueryFdsets {}

#[derive(Debug, Serialize)]
pub(super) struct QueryJobs {}

#[derive(Debug, Serialize)]
pub(super) struct QueryStatus {}

#[derive(Debug, Serialize)]
pub(super) struct QueryUuid {}

#[derive(Debug, Serialize)]
pub(super) struct Quit {}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct RemoveFd {
    pub(super) fdset_id: i64,
}

#[derive(Debug, Serialize)]
pub(super) struct Stop {}

#[derive(Debug, Serialize)]
pub(super) struct SystemPowerdown {}

#[derive(Debug, Serialize)]
pub(super) struct Transaction {
    pub(super) actions: Vec<TransactionAction>,
}

#[derive(Debug, Serialize)]
pub(super) struct XBlockdevChange {
    pub(super) parent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) child: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct MigrationCapabilityStatus {
    pub(super) capability: &'static str,
    pub(super) state: bool,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", content = "data", rename_all = "kebab-case")]
pub(super) enum TransactionAction {
    BlockdevSnapshotInternalSync { device: String, name: String },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct AddfdInfo {
    pub(super) fdset_id: i64,
    pub(super) fd: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ChardevInfo {
    pub(super) label: String,
    pub(super) frontend_open: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct FdsetInfo {
    pub(super) fdset_id: i64,
    pub(super) fds: Vec<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ObjectPropertyInfo {
    pub(super) name: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct UuidInfo {
    #[serde(rename = "UUID")]
    pub(super) uuid: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct JobInfo {
    pub(super) id: String,
    pub(super) status: JobStatus,
    pub(super) current_progress: i64,
    pub(super) total_progress: i64,
    pub(super) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum JobStatus {
    Created,
    Running,
    Paused,
    Ready,
    Standby,
    Concluded,
    #[serde(other)]
    Other,
}

#[derive(Debug, Deserialize)]
pub(super) struct StatusInfo {
    pub(super) running: bool,
    pub(super) status: RunState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RunState {
    Running,
    IoError,
    InternalError,
    Inmigrate,
    FinishMigrate,
    Postmigrate,
    #[serde(other)]
    Other,
}

/// The data of a `DEVICE_DELETED` event.
#[derive(Debug, Deserialize)]
pub(super) struct DeviceDeleted {
    pub(super) device: Option<String>,
}

/// The data of a `QUORUM_REPORT_BAD` event.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct QuorumReportBad {
    pub(super) node_name: String,
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn run_states_are_parsed_and_unknown_ones_tolerated() {
        for (name, expected) in [
            ("running", RunState::Running),
            ("io-error", RunState::IoError),
            ("internal-error", RunState::InternalError),
            ("inmigrate", RunState::Inmigrate),
            ("finish-migrate", RunState::FinishMigrate),
            ("postmigrate", RunState::Postmigrate),
            ("future-state", RunState::Other),
        ] {
            let response = json!({ "running": false, "status": name, "future-member": 1 });
            assert_eq!(from_value::<StatusInfo>(response).unwrap().status, expected);
        }
    }

    #[test]
    fn job_of_unknown_type_and_status_is_parsed() {
        let response =
            json!({ "id": "a", "type": "new", "status": "new", "current-progress": 1, "total-progress": 2 });
        assert_eq!(from_value::<JobInfo>(response).unwrap().status, JobStatus::Other);
    }

    #[test]
    fn absent_arguments_are_omitted() {
        let change = XBlockdevChange { parent: "a".to_owned(), child: None, node: None };
        assert_eq!(to_value(change).unwrap(), json!({ "parent": "a" }));
    }
}
