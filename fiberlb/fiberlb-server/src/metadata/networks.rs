//! Stored references to PrismNET's networks and PlasmaVMC's instances.

use std::{net::IpAddr, num::NonZeroU32};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::records::MemberRecord;

/// A load balancer's address in a subnet. The load balancer's own `address` is then the alias at which nodes
/// listen for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VipRecord {
    pub(crate) address: IpAddr,
    pub(crate) subnet: Uuid,
    pub(crate) network: Uuid,
}

/// A member's placement in a PrismNET network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestRecord {
    /// Sockets bind to the interface with this index.
    pub(crate) interface: NonZeroU32,
    pub(crate) subnet: Uuid,
    /// The network port whose address the member follows.
    pub(crate) port: Option<Uuid>,
    /// The instance group that added the member.
    pub(crate) group: Option<Uuid>,
}

/// A group whose instances are members of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    pub(crate) port: u16,
}

/// A host name whose addresses are members of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    pub(crate) name: String,
    pub(crate) port: u16,
    /// It was not added by an operator, so the project's limits apply to every address that it ever resolves
    /// to.
    pub(crate) is_restricted: bool,
    /// The settings for new addresses while the name has no member to copy them from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) template: Option<Box<MemberRecord>>,
}
