//! Tenant visibility, for all five services: who calls, which project a request is about, and which projects exist for the caller.
//!
//! What belongs to another project is neither found nor listed. Asking for it gives the same answer as asking for something that does not exist.

use std::marker::PhantomData;

use photon_runtime::{Action, MemberRole, Principal, Resource, authorize, errors::chain, principal};
use tonic::{Request, Status};

use crate::{DEFAULT_PROJECT, Projects};

/// A longer name is not repeated in an error.
const QUOTED_BYTES_MAX: usize = 255;

/// The resources of one service.
pub trait Domain {
    /// The service's name, which is also that of its namespace.
    const SERVICE: &'static str;

    /// What a project has there.
    fn resource(project: &str) -> Resource<'_>;
}

/// All of FlashDNS's zones, as operators manage them. [`photon_runtime::authorize_zone`] covers a project's zones.
#[derive(Debug, Clone, Copy)]
pub struct Dns;

impl Domain for Dns {
    const SERVICE: &'static str = "flashdns";

    fn resource(_project: &str) -> Resource<'_> {
        Resource::Dns
    }
}

/// LightningSTOR's buckets and access keys.
#[derive(Debug, Clone, Copy)]
pub struct Storage;

impl Domain for Storage {
    const SERVICE: &'static str = "lightningstor";

    fn resource(project: &str) -> Resource<'_> {
        Resource::Storage(project)
    }
}

/// FiberLB's load balancers.
#[derive(Debug, Clone, Copy)]
pub struct Balancing;

impl Domain for Balancing {
    const SERVICE: &'static str = "fiberlb";

    fn resource(project: &str) -> Resource<'_> {
        Resource::Balancing(project)
    }
}

/// PrismNET's networks.
#[derive(Debug, Clone, Copy)]
pub struct Networking;

impl Domain for Networking {
    const SERVICE: &'static str = "prismnet";

    fn resource(project: &str) -> Resource<'_> {
        Resource::Networking(project)
    }
}

/// PlasmaVMC's instances.
#[derive(Debug, Clone, Copy)]
pub struct Computing;

impl Domain for Computing {
    const SERVICE: &'static str = "plasmavmc";

    fn resource(project: &str) -> Resource<'_> {
        Resource::Computing(project)
    }
}

/// Who makes a change, as records name them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author {
    /// That of the token, or of the service with its node.
    pub name: String,
    /// Operators may do with nodes what members of projects may not.
    pub is_operator: bool,
}

/// An authorized caller of one service. Each check fails with `UNAUTHENTICATED` or `PERMISSION_DENIED`.
#[derive(Debug, Clone)]
pub struct Caller<D>(Principal, PhantomData<D>);

impl<D: Domain> Caller<D> {
    /// Authorizes an action in the caller's own project.
    pub fn admit<T>(request: &Request<T>, action: Action) -> Result<Self, Status> {
        let caller = Self(principal(request)?.clone(), PhantomData);
        caller.allow(action, caller.project())?;
        Ok(caller)
    }

    /// Authorizes an action on something that belongs to no project.
    pub fn admit_to<T>(
        request: &Request<T>,
        action: Action,
        resource: &Resource<'_>,
    ) -> Result<Self, Status> {
        let caller = Self(principal(request)?.clone(), PhantomData);
        caller.require(action, resource)?;
        Ok(caller)
    }

    /// Authorizes an action that concerns all projects.
    pub fn admit_operator<T>(request: &Request<T>, action: Action) -> Result<Self, Status> {
        Self::admit_to(request, action, &Resource::Cluster)
    }

    /// Authorizes the same service's process on another node.
    pub fn admit_peer<T>(request: &Request<T>) -> Result<(), Status> {
        Self::admit_to(request, Action::Peer, &Resource::Replicas(D::SERVICE)).map(drop)
    }

    /// Authorizes whoever may write FiberLB's records. It then acts as a member of one project.
    pub fn admit_balancer<T>(request: &Request<T>, project: &str, role: MemberRole) -> Result<Self, Status> {
        Self::admit_to(request, Action::Write, &Resource::Namespace(Balancing::SERVICE))?;
        let name = format!("service {}", Balancing::SERVICE);
        Ok(Self(Principal::Member { name, project: project.to_owned(), role }, PhantomData))
    }

    /// Checks one more permission.
    pub fn require(&self, action: Action, resource: &Resource<'_>) -> Result<(), Status> {
        Ok(authorize(&self.0, action, resource)?)
    }

    /// Checks an action in a project.
    pub fn allow(&self, action: Action, project: &str) -> Result<(), Status> {
        self.require(action, &D::resource(project))
    }

    /// Who it is.
    pub fn principal(&self) -> &Principal {
        &self.0
    }

    /// The id of the project that is meant where none is named.
    pub fn project(&self) -> &str {
        self.0.project().unwrap_or(DEFAULT_PROJECT)
    }

    /// Whether a project's resources exist for the caller.
    pub fn sees(&self, project: &str) -> bool {
        authorize(&self.0, Action::Read, &D::resource(project)).is_ok()
    }

    /// Whether the caller is bound to no project.
    pub fn sees_all(&self) -> bool {
        self.0.project().is_none()
    }

    /// Whether a list, or a lookup by id, covers all projects. `named` is the request's project.
    pub fn spans_projects(&self, named: &str) -> bool {
        named.is_empty() && self.sees_all()
    }

    /// Whether the caller is a person who looks after the whole cloud.
    pub fn is_operator(&self) -> bool {
        matches!(self.0, Principal::Operator { .. })
    }

    /// As whom records name the caller.
    pub fn author(&self) -> Author {
        let name = match &self.0 {
            Principal::Operator { name, .. } | Principal::Member { name, .. } => name.clone(),
            Principal::Service { service, node } => format!("service {service}/{node}"),
        };
        Author { name, is_operator: self.is_operator() }
    }
}

impl Projects {
    /// The id of the project that a request names, or else of the caller's own.
    ///
    /// # Errors
    /// `NOT_FOUND` if the caller sees no such project, and those of the store.
    pub async fn resolve<D: Domain>(&self, caller: &Caller<D>, named: &str) -> Result<String, Status> {
        if named.is_empty() {
            return Ok(caller.project().to_owned());
        }
        let found = self
            .find(named)
            .await
            .map_err(|error| Status::new(photon_records::code(&error), chain(&error).to_string()))?;
        found.map(|project| project.id).filter(|id| caller.sees(id)).ok_or_else(|| {
            let shown = if named.len() > QUOTED_BYTES_MAX {
                format!("a text of {} bytes", named.len())
            } else {
                format!("{named:?}")
            };
            Status::not_found(format!("there is no project {shown}"))
        })
    }

    /// The project that a list is about; `None`: all of them.
    ///
    /// # Errors
    /// Those of [`Self::resolve`].
    pub async fn scope<D: Domain>(&self, caller: &Caller<D>, named: &str) -> Result<Option<String>, Status> {
        if caller.spans_projects(named) { Ok(None) } else { self.resolve(caller, named).await.map(Some) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use photon_runtime::Role;

    use super::*;

    /// For an operator, an editor and a viewer of `shop`, and a stranger: `w` may write, `s` sees `shop`, `o` sees `other`, `*` lists all projects.
    fn rights<D: Domain>() -> [String; 4] {
        let member =
            |role| Some(Principal::Member { name: "ada".to_owned(), project: "shop".to_owned(), role });
        let operator = Some(Principal::Operator { name: "root".to_owned(), role: Role::Admin });
        [operator, member(MemberRole::Editor), member(MemberRole::Viewer), None].map(|principal| {
            let mut request = Request::new(());
            if let Some(principal) = principal {
                request.extensions_mut().insert(Arc::new(principal));
            }
            assert!(Caller::<D>::admit_peer(&request).is_err());
            let Ok(caller) = Caller::<D>::admit(&request, Action::Read) else { return String::new() };
            assert!(!caller.spans_projects("shop"));
            let has = [
                Caller::<D>::admit(&request, Action::Write).is_ok(),
                caller.sees("shop"),
                caller.sees("other"),
                caller.spans_projects(""),
            ];
            "wso*".chars().zip(has).filter_map(|(right, has)| has.then_some(right)).collect()
        })
    }

    #[test]
    fn members_see_only_their_own_project_in_all_five_services() {
        for rights in
            [rights::<Storage>(), rights::<Balancing>(), rights::<Networking>(), rights::<Computing>()]
        {
            assert_eq!(rights, ["wso*", "ws", "s", ""]);
        }
        assert_eq!(rights::<Dns>(), ["wso*", "", "", ""]);
    }
}
