//! Tenant isolation for all five services: the caller's identity, a request's target project, and the
//! projects visible to the caller.
//!
//! Another project's resources are never found or listed. A request for one gets the same response as a
//! request for a nonexistent resource.

use std::marker::PhantomData;

use photon_records::declarations::v1::Interruption;
use photon_runtime::{
    Action, MemberRole, Principal, Resource, advice::not_found, authorize, errors::chain, principal,
};
use tonic::{Request, Status};

use crate::{DEFAULT_PROJECT, Projects};

/// Longer names are not echoed in error messages.
const QUOTED_BYTES_MAX: usize = 255;

/// The resources of one service.
pub trait Domain {
    /// The service's name, which is also the name of its namespace.
    const SERVICE: &'static str;

    /// Returns the authorization resource that covers a project's resources in this service.
    fn resource(project: &str) -> Resource<'_>;
}

/// All of FlashDNS's zones, as operators manage them. [`photon_runtime::authorize_zone`] covers a project's
/// zones.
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

/// The author of a change, as stored in records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author {
    /// The token's name, or the service and its node.
    pub name: String,
    /// Whether the author is an operator. Operators have permissions on nodes that project members lack.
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

    /// Authorizes an action on a resource that belongs to no project.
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

    /// Authorizes a caller with write access to FiberLB's records, which then acts as a member of `project`.
    pub fn admit_balancer<T>(request: &Request<T>, project: &str, role: MemberRole) -> Result<Self, Status> {
        Self::admit_to(request, Action::Write, &Resource::Namespace(Balancing::SERVICE))?;
        let name = format!("service {}", Balancing::SERVICE);
        Ok(Self(Principal::Member { name, project: project.to_owned(), role }, PhantomData))
    }

    /// Authorizes a caller with write access to LightningSTOR's records, which then acts as a viewer of
    /// `project`.
    pub fn admit_storage<T>(request: &Request<T>, project: &str) -> Result<Self, Status> {
        Self::admit_to(request, Action::Write, &Resource::Namespace(Storage::SERVICE))?;
        let name = format!("service {}", Storage::SERVICE);
        let role = MemberRole::Viewer;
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

    /// Returns the caller's identity.
    pub fn principal(&self) -> &Principal {
        &self.0
    }

    /// Returns the id of the project to use when a request specifies none.
    pub fn project(&self) -> &str {
        self.0.project().unwrap_or(DEFAULT_PROJECT)
    }

    /// Whether a project's resources are visible to the caller.
    pub fn sees(&self, project: &str) -> bool {
        authorize(&self.0, Action::Read, &D::resource(project)).is_ok()
    }

    /// Whether the caller is not restricted to one project.
    pub fn sees_all(&self) -> bool {
        self.0.project().is_none()
    }

    /// Whether a list or a lookup by id covers all projects. `requested_project` is the request's project
    /// field.
    pub fn spans_projects(&self, requested_project: &str) -> bool {
        requested_project.is_empty() && self.sees_all()
    }

    /// Whether the caller is an operator, rather than a project member or a service.
    pub fn is_operator(&self) -> bool {
        matches!(self.0, Principal::Operator { .. })
    }

    /// Returns the caller's identity as stored in records.
    pub fn author(&self) -> Author {
        let name = match &self.0 {
            Principal::Operator { name, .. } | Principal::Member { name, .. } => name.clone(),
            Principal::Service { service, node } => format!("service {service}/{node}"),
        };
        Author { name, is_operator: self.is_operator() }
    }
}

impl Projects {
    /// Resolves a request's project field, an id or a name, to a project id. Empty means the caller's own
    /// project.
    ///
    /// # Errors
    /// `NOT_FOUND` if the project does not exist or is not visible to the caller, or a store error.
    pub async fn resolve<D: Domain>(
        &self,
        caller: &Caller<D>,
        requested_project: &str,
    ) -> Result<String, Status> {
        let call = photon_runtime::audit::current();
        if requested_project.is_empty() {
            call.set_project(caller.project());
            return Ok(caller.project().to_owned());
        }
        let project = self
            .find(requested_project)
            .await
            .map_err(|error| Status::new(photon_records::code(&error), chain(&error).to_string()))?;
        let visible_id = project.map(|project| project.id).filter(|id| caller.sees(id));
        visible_id.inspect(|id| call.set_project(id)).ok_or_else(|| {
            let quoted = if requested_project.len() > QUOTED_BYTES_MAX {
                format!("a text of {} bytes", requested_project.len())
            } else {
                format!("{requested_project:?}")
            };
            not_found("project", format!("there is no project {quoted}"))
        })
    }

    /// Names an interrupted resource's project, if the caller sees several.
    pub fn label<D: Domain>(
        &self,
        caller: &Caller<D>,
        project: &str,
        interruption: Interruption,
    ) -> Interruption {
        if caller.sees_all() { interruption.in_project(project, self.name(project)) } else { interruption }
    }

    /// Returns the project that a list is limited to, or `None` for all projects.
    ///
    /// # Errors
    /// See [`Self::resolve`].
    pub async fn scope<D: Domain>(
        &self,
        caller: &Caller<D>,
        requested_project: &str,
    ) -> Result<Option<String>, Status> {
        if caller.spans_projects(requested_project) {
            Ok(None)
        } else {
            self.resolve(caller, requested_project).await.map(Some)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use photon_runtime::Role;

    use super::*;

    /// Returns the rights of an operator, an editor of `shop`, a viewer of `shop` and an unauthenticated
    /// caller: `w` may write, `s` sees `shop`, `o` sees `other`, `*` lists all projects.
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
            let permissions = [
                Caller::<D>::admit(&request, Action::Write).is_ok(),
                caller.sees("shop"),
                caller.sees("other"),
                caller.spans_projects(""),
            ];
            "wso*"
                .chars()
                .zip(permissions)
                .filter_map(|(right, is_granted)| is_granted.then_some(right))
                .collect()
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
