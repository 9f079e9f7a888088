//! Decides which RPCs are recorded. An RPC is recorded unless this module lists it.

/// Which outcomes of a call are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    Always,
    /// Only a denial.
    IfDenied,
    Never,
}

/// The first words of the methods that change nothing.
const READ_VERBS: [&str; 8] = ["Check", "Describe", "Export", "Find", "Get", "List", "Read", "Watch"];

/// Services that carry applications' data, or only the cloud's own traffic.
const DATA_SERVICES: [&str; 14] = [
    "etcdserverpb.KV",
    "etcdserverpb.Lease",
    "etcdserverpb.Watch",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "photon.flaredb.v1.KvCas",
    "photon.flaredb.v1.KvRaw",
    "photon.lightningstor.v1.PeerInventories",
    "photon.lightningstor.v1.PeerReports",
    "photon.lightningstor.v1.Peers",
    "photon.plasmavmc.v1.UsagePeers",
    "photon.raft.v1.RaftTransport",
    "v3electionpb.Election",
    "v3lockpb.Lock",
];

/// Other methods that change nothing, or that nodes call periodically, by service.
const READS: [(&str, &[&str]); 16] = [
    ("chainfire.v1.Gossip", &["Identify", "Members"]),
    ("etcdserverpb.Auth", &["AuthStatus", "Authenticate", "RoleGet", "RoleList", "UserGet", "UserList"]),
    ("etcdserverpb.Cluster", &["MemberList"]),
    ("etcdserverpb.Maintenance", &["Hash", "HashKV", "Snapshot", "Status"]),
    ("photon.checks.v1.Checks", &["ReportStartFailure"]),
    ("photon.cloud.v1.Nodes", &["Diagnose", "InspectNode"]),
    ("photon.fiberlb.v1.Machines", &["AwaitVersion"]),
    ("photon.flaredb.v1.Cluster", &["Status"]),
    ("photon.flaredb.v1.Maintenance", &["Examine", "SaveSnapshot", "StateHash"]),
    ("photon.join.v1.Addresses", &["ExchangeClaims"]),
    ("photon.join.v1.Joining", &["Refresh"]),
    ("photon.lightningstor.v1.Doctor", &["Examine"]),
    ("photon.plasmavmc.v1.Groups", &["ResolvePorts"]),
    ("photon.prismnet.v1.Explanations", &["Trace", "Why"]),
    ("photon.prismnet.v1.Hosts", &["ProbeOverlay", "ResolveMembers"]),
    ("photon.prismnet.v1.Machines", &["AwaitVersion", "HearMachine"]),
];

/// Methods that a restore, a migration or another service calls for each object or batch, after a call that is
/// recorded; and `Alarm` and `CreateSession`, whose handlers tell changes from reads.
const DENIALS_ONLY: [(&str, &[&str]); 7] = [
    ("etcdserverpb.Maintenance", &["Alarm"]),
    ("photon.cloud.v1.BackupTargetRequests", &["FinishTargetRequest", "TakeTargetRequest"]),
    ("photon.flaredb.v1.Moves", &["Import"]),
    ("photon.lightningstor.v1.Recovery", &["PreserveVersion", "RestoreVersion", "WriteData"]),
    ("photon.lightningstor.v1.Sessions", &["CreateSession"]),
    ("photon.plasmavmc.v1.GroupReferences", &["SetGroupUser"]),
    ("photon.prismnet.v1.PortReferences", &["SetPortHolders"]),
];

impl Policy {
    /// Returns the policy for a method of `package.Service`.
    pub(crate) fn for_rpc(service: &str, method: &str) -> Self {
        let is_in = |table: &[(&str, &[&str])]| {
            table.iter().any(|(name, methods)| *name == service && methods.contains(&method))
        };
        let starts_with_word =
            |verb: &&str| method.strip_prefix(verb).is_some_and(|rest| !rest.starts_with(char::is_lowercase));
        if DATA_SERVICES.contains(&service) || READ_VERBS.iter().any(starts_with_word) || is_in(&READS) {
            Self::Never
        } else if is_in(&DENIALS_ONLY) {
            Self::IfDenied
        } else {
            Self::Always
        }
    }
}
