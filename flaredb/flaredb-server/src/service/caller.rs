//! The caller of an RPC: which namespace its names refer to, and what it may do.

use std::sync::Arc;

use flaredb_proto::{DEFAULT_NAMESPACE, project_namespace, split_project_namespace};
use photon_runtime::{Action, Principal, Resource, StoredCredential, authorize};
use tonic::{Request, Status};

/// An authenticated caller.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    principal: Arc<Principal>,
    /// True for a token or session from the database. Not even an `admin` token or an operator's session may
    /// reach the system namespaces or the cluster, where it could create credentials and members.
    is_stored: bool,
}

impl Caller {
    pub(super) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let extensions = request.extensions();
        let principal = extensions.get::<Arc<Principal>>().cloned();
        let principal = principal.ok_or_else(|| Status::unauthenticated("the caller is not known"))?;
        Ok(Self { principal, is_stored: extensions.get::<StoredCredential>().is_some() })
    }

    /// Returns a member's project.
    pub(super) fn project(&self) -> Option<&str> {
        self.principal.project()
    }

    /// Turns the name in a data call into a full name. Data calls do this first, so that the full name is the
    /// one that is authorized and audited.
    pub(super) fn resolve(&self, namespace: &mut String) {
        if namespace.is_empty() {
            namespace.push_str(DEFAULT_NAMESPACE);
        }
        if let Some(project) = self.project()
            && split_project_namespace(namespace).is_none()
        {
            *namespace = project_namespace(project, namespace);
        }
    }

    pub(super) fn authorize(&self, action: Action, resource: &Resource<'_>) -> Result<(), Status> {
        authorize(&self.principal, action, resource)?;
        // `Admin` covers migrations, which would create a namespace outside any budget.
        let is_project_data = || {
            action != Action::Admin
                && matches!(resource, Resource::Namespace(name) if split_project_namespace(name).is_some())
        };
        if self.is_stored && !is_project_data() {
            return Err(Status::permission_denied(format!(
                "{} may not {action} {resource}: this requires an operator's token from tokens.toml",
                self.principal
            )));
        }
        Ok(())
    }

    /// Authorizes an action on all namespaces of a project. `Admin` stands for its budget.
    pub(super) fn authorize_project(&self, action: Action, project_id: &str) -> Result<(), Status> {
        Ok(authorize(&self.principal, action, &Resource::Namespace(&project_namespace(project_id, "*")))?)
    }
}
