//! The numbers of the [feature levels](crate::feature_level).

/// The feature level of this build. A release raises it at most once.
pub const CURRENT: u32 = RELEASE_0_5;

/// The level that adds the system project, name ownership, shared ports, closed nodes, project budgets and
/// tunnel encryption.
pub const PROJECT_ISOLATION: u32 = 2;

/// The level that adds incremental replicas, the fencing time setting, storage pools, disk I/O limits and
/// Windows instances.
pub const INSTANCE_PROTECTION: u32 = 3;

/// The level that adds the control component, backups of all data, recorded maintenance and agreed time.
pub const DISASTER_RECOVERY: u32 = 4;

/// The level that adds users, their sessions, expiring tokens and the audit log.
pub const USERS: u32 = 5;

/// The level that adds maintained delegations, imported DNSSEC keys, access control on routes, more ACME
/// challenges, S3 event notifications and append-only keys.
pub const APPLICATIONS: u32 = 6;

/// The level that adds the cloud-wide storage scheme, and the conversion of stored objects to it.
pub const OBJECT_PLACEMENT: u32 = 7;

/// The level that adds the replacement of shared secrets, more settings of backup schedules, and heartbeats.
pub const SECRET_ROTATION: u32 = 8;

/// The level that adds capacity reserved for failover, changes to the image catalog, and an instance's start
/// order, shutdown timeout, deletion protection and memory balloon.
pub const FAILOVER_CAPACITY: u32 = 9;

/// The level that adds LAN networks, port forwarding from a node's address, and the closing of storage servers
/// to guests.
pub const LAN_NETWORKS: u32 = 10;

/// The level that adds owners and users across services, and the records of sites.
pub const OWNERS: u32 = 11;

/// The level that adds owners of credentials, members' tokens, invitations and second factors.
pub const USER_CREDENTIALS: u32 = 12;

/// The level of all changes in release 0.5 that must wait for all nodes.
pub const RELEASE_0_5: u32 = 13;
