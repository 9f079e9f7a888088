//! Who calls, and what is there for them. What belongs to another project is neither found nor listed, unless it is for everybody.

use photon_projects::DEFAULT_PROJECT;
use photon_runtime::{Action, MemberRole, Principal, Resource, authorize};
use tonic::{Request, Status};

use crate::{editor::Author, metadata::NAMESPACE};

/// Who calls, once they are let in.
#[derive(Debug, Clone)]
pub(super) struct Caller(Principal);

impl Caller {
    /// Authorizes a caller in their own project, which for operators is the first one.
    pub(super) fn admit<T>(request: &Request<T>, action: Action) -> Result<Self, Status> {
        let caller = Self(photon_runtime::principal(request)?.clone());
        authorize(&caller.0, action, &Resource::Networking(caller.project()))?;
        Ok(caller)
    }

    /// Authorizes an operator, for what concerns all projects.
    pub(super) fn admit_operator<T>(request: &Request<T>, action: Action) -> Result<Self, Status> {
        let caller = Self(photon_runtime::principal(request)?.clone());
        authorize(&caller.0, action, &Resource::Cluster)?;
        Ok(caller)
    }

    /// Authorizes a caller to say where ports are plugged in.
    pub(super) fn admit_to_plugs<T>(request: &Request<T>) -> Result<Self, Status> {
        let caller = Self(photon_runtime::principal(request)?.clone());
        caller.ensure_plugs()?;
        Ok(caller)
    }

    /// Authorizes whoever may write FiberLB's records. It acts with the rights of an editor of the project.
    pub(super) fn admit_balancer<T>(request: &Request<T>, project: &str) -> Result<Self, Status> {
        authorize(photon_runtime::principal(request)?, Action::Write, &Resource::Namespace("fiberlb"))?;
        Ok(Self(Principal::Member {
            name: "service fiberlb".to_owned(),
            project: project.to_owned(),
            role: MemberRole::Editor,
        }))
    }

    /// Authorizes the process of another machine.
    pub(super) fn admit_machine<T>(request: &Request<T>) -> Result<(), Status> {
        let caller = photon_runtime::principal(request)?;
        Ok(authorize(caller, Action::Peer, &Resource::Replicas(NAMESPACE.name))?)
    }

    /// Makes sure that the caller may say where ports are plugged in.
    pub(super) fn ensure_plugs(&self) -> Result<(), Status> {
        Ok(authorize(&self.0, Action::Write, &Resource::Plugs)?)
    }

    /// The id of the project that is meant where none is named.
    pub(super) fn project(&self) -> &str {
        self.0.project().unwrap_or(DEFAULT_PROJECT)
    }

    /// Whether what belongs to a project is there for the caller.
    pub(super) fn sees(&self, project: &str) -> bool {
        authorize(&self.0, Action::Read, &Resource::Networking(project)).is_ok()
    }

    /// Whether the caller is there for the whole cloud, as a person.
    pub(super) fn is_operator(&self) -> bool {
        matches!(self.0, Principal::Operator { .. })
    }

    /// Whether the caller may know of all projects.
    pub(super) fn sees_all(&self) -> bool {
        self.0.project().is_none()
    }

    /// As whom records name the caller.
    pub(super) fn author(&self) -> Author {
        let (name, is_operator) = match &self.0 {
            Principal::Operator { name, .. } => (name.clone(), true),
            Principal::Member { name, .. } => (name.clone(), false),
            Principal::Service { service, node } => (format!("service {service}/{node}"), false),
        };
        Author { name, is_operator }
    }
}
