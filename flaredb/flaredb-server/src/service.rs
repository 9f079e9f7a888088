//! The gRPC services. Each request is authorized, validated and routed to its region.
//!
//! Every RPC starts by authorizing its [`Caller`], and a member's then waits for its project's turn
//! (`tenants`). Fields are validated by `flaredb_proto::validate`, as in clients and embedded stores. Only
//! [`crate::status`] builds gRPC statuses.

mod caller;
pub(crate) mod cas;
mod clients;
pub(crate) mod cluster;
pub(crate) mod commits;
pub(crate) mod diagnostics;
pub(crate) mod maintenance;
pub(crate) mod moves;
pub(crate) mod namespaces;
mod project_budgets;
mod project_namespaces;
pub(crate) mod raw;
mod response_size;
mod shared_records;
pub(crate) mod state_hash;
pub(crate) mod watch;

use std::{ops::Deref, sync::Arc};

use flaredb_engine::ReadError;
use flaredb_proto::validate::InvalidField;
use photon_runtime::{Action, Resource, audit::AuditLog};
use tonic::{Request, Status};

use self::{caller::Caller, clients::Clients};
use crate::{node::Node, region::Region, status::RequestError, tenants::Tenants};

/// State shared by all gRPC services.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    node: Arc<Node>,
    tenants: Arc<Tenants>,
    clients: Arc<Clients>,
    audit_log: AuditLog,
}

impl Deref for Api {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Api {
    pub(crate) fn new(node: Arc<Node>, tenants: Arc<Tenants>, audit_log: AuditLog) -> Self {
        Self { node, tenants, clients: Arc::default(), audit_log }
    }

    /// Authorizes the caller for `action` on a namespace, and returns the namespace's region.
    fn authorize_namespace<T>(
        &self,
        request: &Request<T>,
        action: Action,
        namespace: &str,
    ) -> Result<&Arc<Region>, Status> {
        self.authorize_caller(&Caller::of(request)?, action, namespace)
    }

    /// Authorizes `caller` for `action` on a namespace, and returns the namespace's region. Fails on a
    /// quarantined node.
    fn authorize_caller(
        &self,
        caller: &Caller,
        action: Action,
        namespace: &str,
    ) -> Result<&Arc<Region>, Status> {
        caller.authorize(action, &Resource::Namespace(namespace))?;
        self.quarantine.check().map_err(RequestError::from)?;
        Ok(self.regions.for_namespace(namespace)?)
    }

    /// Authorizes the caller for `action` on the cluster, and returns the first region.
    fn authorize_cluster<T>(&self, request: &Request<T>, action: Action) -> Result<&Arc<Region>, Status> {
        Caller::of(request)?.authorize(action, &Resource::Cluster)?;
        Ok(self.regions.first()?)
    }
}

impl From<InvalidField> for RequestError {
    fn from(invalid: InvalidField) -> Self {
        Self::invalid(invalid.field, invalid.found, invalid.accepted)
    }
}

/// Runs a potentially slow read on the blocking thread pool.
pub(crate) async fn spawn_blocking_read<T: Send + 'static>(
    namespace: &str,
    read: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, RequestError> {
    let join_result = flaredb_node::reads::spawn(read).await;
    let result = join_result.map_err(|error| RequestError::Unavailable(error.to_string()))?;
    result.map_err(|error| RequestError::from_read_error(namespace, error))
}
