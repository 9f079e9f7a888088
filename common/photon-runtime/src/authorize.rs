//! The authorization policy of all services.
//!
//! The policy is a pure function, written as an allow list: anything that no rule allows is denied.

use std::fmt;

use tonic::Status;

use crate::principal::{MemberRole, Principal, Role};

/// The ID of the project that owns the cloud's own buckets and access keys. It has no members.
pub const SYSTEM_PROJECT: &str = "00000000000000000000000000000001";

/// The namespace with the projects and tokens of the whole cloud. Every service reads it, and only operators
/// write it.
const SHARED_NAMESPACE: &str = "photon";

/// The namespace in which every service records when it last accepted each token.
const TOKEN_USES_NAMESPACE: &str = "token-uses";

/// The compute service. It attaches instances to networks, and its clients sign requests with object storage
/// access keys.
const COMPUTE_SERVICE: &str = "plasmavmc";

/// The network service, which serves instance metadata to guests.
const NETWORK_SERVICE: &str = "prismnet";

/// An operation that needs authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Read or watch.
    Read,
    /// Create, change or delete the resource's contents.
    Write,
    /// Create, change or delete the resource itself.
    Admin,
    /// Use a service's internal node-to-node protocol.
    Peer,
}

/// The target of an [`Action`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A namespace of the metadata database, by name. A project's namespace is `PROJECT_ID/NAME`.
    Namespace(&'a str),
    /// The database's cluster: members, status, snapshots.
    Cluster,
    /// The replicas of the named service.
    Replicas(&'a str),
    /// Zones and record sets.
    Dns,
    /// The access keys and buckets of the project with this id.
    Storage(&'a str),
    /// The load balancers, listeners, pools, members and certificates of the project with this id.
    Balancing(&'a str),
    /// The networks, subnets, ports, security groups, routers and floating IPs of the project with this id.
    Networking(&'a str),
    /// The instances, volumes, snapshots, images, key pairs and groups of the project with this id.
    Computing(&'a str),
    /// Port bindings on all nodes: the attachment of ports to network namespaces and instances.
    Plugs,
    /// The object storage disks, which hold the data of all projects.
    Disks,
    /// The projects' object storage quotas.
    Quotas,
    /// The signing keys with which other services verify requests signed by object storage access keys. Their
    /// holder can also sign requests.
    Signatures,
    /// Instance metadata, including the user data for the first boot.
    Guests,
}

/// An authorization failure. Converts to the gRPC status `PERMISSION_DENIED`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{principal} may not {action} {resource}")]
pub struct Denied {
    principal: String,
    action: Action,
    resource: String,
}

/// Checks that `principal` may perform `action` on `resource`.
///
/// # Errors
/// [`Denied`] if no rule allows it.
pub fn authorize(principal: &Principal, action: Action, resource: &Resource<'_>) -> Result<(), Denied> {
    let allowed = match principal {
        Principal::Service { service, .. } => service_may(service, action, resource),
        Principal::Operator { role, .. } => operator_may(*role, action, resource),
        Principal::Member { project, role, .. } => member_may(project, *role, action, resource),
    };
    if allowed {
        return Ok(());
    }
    let resource = match principal.project() {
        Some(Principal::NO_PROJECT) => "this: the user has no role in the selected project".to_owned(),
        _ => resource.to_string(),
    };
    Err(Denied { principal: principal.to_string(), action, resource })
}

/// Like [`authorize`], for a DNS zone. `owner` is the zone's project, or `None` for an operator's zone.
pub fn authorize_zone(principal: &Principal, action: Action, owner: Option<&str>) -> Result<(), Denied> {
    match (principal, owner) {
        (Principal::Member { project, role, .. }, Some(owner))
            if role_allows(project, *role, action, owner) =>
        {
            Ok(())
        }
        _ => authorize(principal, action, &Resource::Dns),
    }
}

fn service_may(service: &str, action: Action, resource: &Resource<'_>) -> bool {
    match (action, resource) {
        (_, Resource::Namespace(SHARED_NAMESPACE)) => action == Action::Read,
        (_, Resource::Namespace(TOKEN_USES_NAMESPACE)) => matches!(action, Action::Read | Action::Write),
        (Action::Read | Action::Write | Action::Admin, Resource::Namespace(name)) => *name == service,
        // Clients find the leader by listing the members.
        (Action::Read, Resource::Cluster) => true,
        // PlasmaVMC creates and binds ports for instances, in the instances' projects.
        (Action::Read | Action::Write, Resource::Networking(_) | Resource::Plugs) => {
            service == COMPUTE_SERVICE
        }
        // PlasmaVMC stores images and backups in the system project.
        (Action::Read | Action::Write, Resource::Storage(SYSTEM_PROJECT)) => service == COMPUTE_SERVICE,
        (Action::Read, Resource::Signatures) => service == COMPUTE_SERVICE,
        (Action::Read, Resource::Guests) => service == NETWORK_SERVICE,
        // PlasmaVMC processes read from each other on behalf of a user who sent a signed request to one of
        // them.
        (Action::Read, Resource::Computing(_)) => service == COMPUTE_SERVICE,
        (Action::Peer, Resource::Replicas(name)) => *name == service,
        _ => false,
    }
}

fn operator_may(role: Role, action: Action, resource: &Resource<'_>) -> bool {
    match action {
        // An operator could otherwise impersonate an access key's owner, or read data meant only for a guest.
        _ if matches!(resource, Resource::Signatures | Resource::Guests) => false,
        Action::Read => true,
        Action::Write | Action::Admin => role == Role::Admin,
        // A user with peer access could write to the replicated log and bypass every check.
        Action::Peer => false,
    }
}

/// Members have no access to other projects. Handlers must also hide the existence of resources that a member
/// may not read.
fn member_may(own_project: &str, role: MemberRole, action: Action, resource: &Resource<'_>) -> bool {
    if let Resource::Namespace(name) = resource {
        return name
            .split_once('/')
            .is_some_and(|(project, _)| role_allows(own_project, role, action, project));
    }
    let (Resource::Storage(project)
    | Resource::Balancing(project)
    | Resource::Networking(project)
    | Resource::Computing(project)) = resource
    else {
        return false;
    };
    role_allows(own_project, role, action, project)
}

fn role_allows(own_project: &str, role: MemberRole, action: Action, project: &str) -> bool {
    let is_action_allowed = match action {
        Action::Read => true,
        Action::Write => role == MemberRole::Editor,
        Action::Admin | Action::Peer => false,
    };
    is_action_allowed && project == own_project && ![SYSTEM_PROJECT, Principal::NO_PROJECT].contains(&project)
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write to",
            Self::Admin => "administer",
            Self::Peer => "be a peer of",
        })
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(name) => write!(f, "namespace {name}"),
            Self::Cluster => f.write_str("the cluster"),
            Self::Replicas(service) => write!(f, "the nodes of {service}"),
            Self::Dns => f.write_str("DNS zones"),
            Self::Storage(project) => write!(f, "object storage of project {project}"),
            Self::Balancing(project) => write!(f, "load balancing of project {project}"),
            Self::Networking(project) => write!(f, "networks of project {project}"),
            Self::Computing(project) => write!(f, "virtual machines of project {project}"),
            Self::Plugs => f.write_str("port bindings"),
            Self::Disks => f.write_str("the disks of object storage"),
            Self::Quotas => f.write_str("the quotas of object storage"),
            Self::Signatures => f.write_str("signing keys"),
            Self::Guests => f.write_str("instance metadata"),
        }
    }
}

impl From<Denied> for Status {
    fn from(denied: Denied) -> Self {
        Self::permission_denied(crate::auth::explain_denial(denied.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIONS: [Action; 4] = [Action::Read, Action::Write, Action::Admin, Action::Peer];

    fn service(name: &str) -> Principal {
        Principal::Service { service: name.to_owned(), node: "1".to_owned() }
    }

    fn operator(role: Role) -> Principal {
        Principal::Operator { name: "ada".to_owned(), role }
    }

    /// Returns the allowed actions as letters: `r`ead, `w`rite, `a`dmin and `p`eer.
    fn rights(principal: &Principal, resource: Resource<'_>) -> String {
        let letters = ACTIONS.iter().zip("rwap".chars());
        letters
            .filter(|(action, _)| authorize(principal, **action, &resource).is_ok())
            .map(|(_, letter)| letter)
            .collect()
    }

    fn member(role: MemberRole) -> Principal {
        Principal::Member { name: "eve".to_owned(), project: "shop".to_owned(), role }
    }

    /// Returns `rights` for every resource except the last two, `Signatures` and `Guests`.
    fn everywhere(rights: &str) -> [&str; 19] {
        std::array::from_fn(|resource| if resource < 17 { rights } else { "" })
    }

    #[test]
    fn rights_match_permission_matrix() {
        let resources = [
            Resource::Namespace("flashdns"),
            Resource::Namespace("fiberlb"),
            Resource::Namespace("photon"),
            Resource::Cluster,
            Resource::Replicas("flaredb"),
            Resource::Dns,
            Resource::Storage("shop"),
            Resource::Storage("default"),
            Resource::Balancing("shop"),
            Resource::Balancing("default"),
            Resource::Networking("shop"),
            Resource::Networking("default"),
            Resource::Computing("shop"),
            Resource::Computing("default"),
            Resource::Plugs,
            Resource::Disks,
            Resource::Quotas,
            Resource::Signatures,
            Resource::Guests,
        ];
        for (principal, rows) in [
            (
                service("flashdns"),
                ["rwa", "", "r", "r", "", "", "", "", "", "", "", "", "", "", "", "", "", "", ""],
            ),
            (
                service("flaredb"),
                ["", "", "r", "r", "p", "", "", "", "", "", "", "", "", "", "", "", "", "", ""],
            ),
            (
                service("chainfire"),
                ["", "", "r", "r", "", "", "", "", "", "", "", "", "", "", "", "", "", "", ""],
            ),
            (
                service("plasmavmc"),
                ["", "", "r", "r", "", "", "", "", "", "", "rw", "rw", "r", "r", "rw", "", "", "r", ""],
            ),
            (
                service("prismnet"),
                ["", "", "r", "r", "", "", "", "", "", "", "", "", "", "", "", "", "", "", "r"],
            ),
            // Naming a service `photon` does not give it write access to the shared namespace.
            (
                service("photon"),
                ["", "", "r", "r", "", "", "", "", "", "", "", "", "", "", "", "", "", "", ""],
            ),
            (service(""), ["", "", "r", "r", "", "", "", "", "", "", "", "", "", "", "", "", "", "", ""]),
            (operator(Role::Admin), everywhere("rwa")),
            (operator(Role::Viewer), everywhere("r")),
            (
                member(MemberRole::Editor),
                ["", "", "", "", "", "", "rw", "", "rw", "", "rw", "", "rw", "", "", "", "", "", ""],
            ),
            (
                member(MemberRole::Viewer),
                ["", "", "", "", "", "", "r", "", "r", "", "r", "", "r", "", "", "", "", "", ""],
            ),
        ] {
            for (resource, expected) in resources.into_iter().zip(rows) {
                assert_eq!(rights(&principal, resource), expected, "{principal} on {resource}");
            }
        }
    }

    #[test]
    fn system_project_is_closed_to_members() {
        let storage = Resource::Storage(SYSTEM_PROJECT);
        let project = SYSTEM_PROJECT.to_owned();
        let insider = Principal::Member { name: "eve".to_owned(), project, role: MemberRole::Editor };
        assert_eq!(rights(&insider, storage), "");
        assert_eq!(rights(&service("plasmavmc"), storage), "rw");
        assert_eq!(rights(&service("fiberlb"), storage), "");
    }

    #[test]
    fn user_without_a_role_has_no_rights() {
        let project = Principal::NO_PROJECT.to_owned();
        let user = Principal::Member { name: "eve".to_owned(), project, role: MemberRole::Viewer };
        assert_eq!(rights(&user, Resource::Computing(Principal::NO_PROJECT)), "");
        assert!(authorize_zone(&user, Action::Read, Some(Principal::NO_PROJECT)).is_err());
    }

    #[test]
    fn services_record_token_uses() {
        let namespace = Resource::Namespace("token-uses");
        assert_eq!(rights(&service("fiberlb"), namespace), "rw");
        assert_eq!(rights(&member(MemberRole::Editor), namespace), "");
    }

    #[test]
    fn members_reach_only_the_zones_of_their_project() {
        for (principal, owner, expected) in [
            (member(MemberRole::Editor), Some("shop"), [true, true, false, false]),
            (member(MemberRole::Viewer), Some("shop"), [true, false, false, false]),
            (member(MemberRole::Editor), Some("other"), [false; 4]),
            (member(MemberRole::Editor), None, [false; 4]),
            (operator(Role::Admin), Some("shop"), [true, true, true, false]),
        ] {
            let allowed = ACTIONS.map(|action| authorize_zone(&principal, action, owner).is_ok());
            assert_eq!(allowed, expected, "{principal} on {owner:?}");
        }
    }

    #[test]
    fn denial_names_principal_action_and_resource() {
        let denied =
            authorize(&service("flashdns"), Action::Write, &Resource::Namespace("fiberlb")).unwrap_err();
        assert_eq!(denied.to_string(), "service flashdns/1 may not write to namespace fiberlb");
        assert_eq!(Status::from(denied).code(), tonic::Code::PermissionDenied);
    }

    #[test]
    fn namespace_match_is_exact_not_by_prefix() {
        let denied = authorize(&service("fiberlb"), Action::Read, &Resource::Namespace("fiberlb2"));
        assert!(denied.is_err());
    }
}
