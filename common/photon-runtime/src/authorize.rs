//! The one function that decides who may do what.
//!
//! Pure, and written as a table of what is allowed: whatever no row allows is denied.

use std::fmt;

use tonic::Status;

use crate::principal::{MemberRole, Principal, Role};

/// The ID of the project that owns the cloud's own buckets and access keys. It has no members.
pub const SYSTEM_PROJECT: &str = "00000000000000000000000000000001";

/// The namespace with the projects and tokens of the whole cloud. Every service reads it, and only operators write it.
const CLOUD: &str = "photon";

/// The service whose virtual machines are in networks. Its clients sign with access keys of object storage.
const MACHINES: &str = "plasmavmc";

/// The service that tells guests about themselves.
const NETWORKS: &str = "prismnet";

/// What somebody wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Read or watch.
    Read,
    /// Create, change or delete what is in the resource.
    Write,
    /// Create, change or delete the resource itself.
    Admin,
    /// Speak the protocol that the nodes of one service speak among themselves.
    Peer,
}

/// What somebody wants to do it to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A namespace of the metadata database, by name.
    Namespace(&'a str),
    /// The database's cluster: members, status, snapshots.
    Cluster,
    /// The nodes of a service that replicates among them.
    Replicas(&'a str),
    /// Zones and record sets.
    Dns,
    /// What a project has in object storage: its access keys and buckets. The project's id.
    Storage(&'a str),
    /// What a project has in load balancing: its load balancers, with their listeners, pools and members, and its certificates.
    /// The project's id.
    Balancing(&'a str),
    /// What a project has in networking: its networks with their subnets and ports, its security groups, routers and floating IPs.
    /// The project's id.
    Networking(&'a str),
    /// What a project has in virtual machines: its instances, volumes, snapshots, images, key pairs and groups. The project's id.
    Computing(&'a str),
    /// Where ports of networks are plugged in: network namespaces and virtual machines, on all machines.
    Plugs,
    /// The disks of object storage, with the data of all projects.
    Disks,
    /// What limits the projects in object storage.
    Quotas,
    /// What signatures by access keys of object storage are checked with, in other services. Who has it can sign, too.
    Signatures,
    /// What virtual machines are told of themselves, with all that they were given for their first boot.
    Guests,
}

/// Somebody wanted to do what they may not. A gRPC status of PERMISSION_DENIED.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{principal} may not {action} {resource}")]
pub struct Denied {
    principal: String,
    action: Action,
    resource: String,
}

/// Decides whether `principal` may do `action` to `resource`.
///
/// # Errors
/// [`Denied`], which says who may not do what.
pub fn authorize(principal: &Principal, action: Action, resource: &Resource<'_>) -> Result<(), Denied> {
    let allowed = match principal {
        Principal::Service { service, .. } => service_may(service, action, resource),
        Principal::Operator { role, .. } => operator_may(*role, action, resource),
        Principal::Member { project, role, .. } => member_may(project, *role, action, resource),
    };
    match allowed {
        true => Ok(()),
        false => Err(Denied { principal: principal.to_string(), action, resource: resource.to_string() }),
    }
}

/// Like [`authorize`], for a DNS zone of the project `owner`, or with `None` of the operator.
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
        (_, Resource::Namespace(CLOUD)) => action == Action::Read,
        (Action::Read | Action::Write | Action::Admin, Resource::Namespace(name)) => *name == service,
        // A client finds the leader by asking for the members.
        (Action::Read, Resource::Cluster) => true,
        // It makes ports for its virtual machines, in their projects, and plugs them in.
        (Action::Read | Action::Write, Resource::Networking(_) | Resource::Plugs) => service == MACHINES,
        // It keeps images and backups there.
        (Action::Read | Action::Write, Resource::Storage(SYSTEM_PROJECT)) => service == MACHINES,
        (Action::Read, Resource::Signatures) => service == MACHINES,
        (Action::Read, Resource::Guests) => service == NETWORKS,
        // Its processes ask each other for what somebody may read who has signed a call to one of them.
        (Action::Read, Resource::Computing(_)) => service == MACHINES,
        (Action::Peer, Resource::Replicas(name)) => *name == service,
        _ => false,
    }
}

fn operator_may(role: Role, action: Action, resource: &Resource<'_>) -> bool {
    match action {
        // They would act in the name of whoever has the access key, or read what a guest alone was given.
        _ if matches!(resource, Resource::Signatures | Resource::Guests) => false,
        Action::Read => true,
        Action::Write | Action::Admin => role == Role::Admin,
        // A person who could speak as a peer could write to the log past every check.
        Action::Peer => false,
    }
}

/// What belongs to other projects is not there for a member. Whoever answers them hides what they may not read.
fn member_may(own: &str, role: MemberRole, action: Action, resource: &Resource<'_>) -> bool {
    let (Resource::Storage(project)
    | Resource::Balancing(project)
    | Resource::Networking(project)
    | Resource::Computing(project)) = resource
    else {
        return false;
    };
    role_allows(own, role, action, project)
}

fn role_allows(own: &str, role: MemberRole, action: Action, project: &str) -> bool {
    let may = match action {
        Action::Read => true,
        Action::Write => role == MemberRole::Editor,
        Action::Admin | Action::Peer => false,
    };
    may && project == own && project != SYSTEM_PROJECT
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
        Self::permission_denied(denied.to_string())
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

    /// What `principal` may do to `resource`, as one letter for each action.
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

    /// The same rights to everything but what signatures are checked with, and what guests are told.
    fn everywhere(rights: &str) -> [&str; 19] {
        std::array::from_fn(|resource| if resource < 17 { rights } else { "" })
    }

    #[test]
    fn rights_are_exactly_those_of_the_table() {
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
            // Nobody gets to write who may do what by a name.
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
    fn denial_says_who_may_not_do_what() {
        let denied =
            authorize(&service("flashdns"), Action::Write, &Resource::Namespace("fiberlb")).unwrap_err();
        assert_eq!(denied.to_string(), "service flashdns/1 may not write to namespace fiberlb");
        assert_eq!(Status::from(denied).code(), tonic::Code::PermissionDenied);
    }

    #[test]
    fn a_neighbours_name_that_starts_alike_is_another_namespace() {
        let denied = authorize(&service("fiberlb"), Action::Read, &Resource::Namespace("fiberlb2"));
        assert!(denied.is_err());
    }
}
