//! The tasks that follow FiberLB's commits. Their serialized form must stay readable.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A task that cannot be part of the commit that causes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cleanup {
    /// Deletes a load balancer's port in PrismNET, unless the load balancer exists.
    Vip { balancer: Uuid },
    /// Tells PrismNET the load balancer's current name.
    VipHolder { balancer: Uuid },
    /// Tells PlasmaVMC whether a pool follows a placement group.
    GroupUser { pool: Uuid, group: Uuid },
    /// Deletes a certificate that was created with a site, unless it is in use.
    SiteCertificate { certificate: Uuid },
}

impl photon_records::CleanupTask for Cleanup {}
