//! The authenticated caller. The server adds it to each request's extensions before any service runs.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use tonic::Status;

/// An authenticated caller: a service with a certificate, or a user with a token. Operators have access to
/// the whole cloud, and members to one project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// A service, identified by its certificate.
    Service {
        /// The service name, such as `flashdns`.
        service: String,
        /// The node name, such as `1`.
        node: String,
    },
    /// An operator, identified by a bearer token.
    Operator {
        /// Name of the token.
        name: String,
        /// The token's role.
        role: Role,
    },
    /// A project member, identified by a bearer token.
    Member {
        /// Name of the token.
        name: String,
        /// Id of the project.
        project: String,
        /// The token's role in the project.
        role: MemberRole,
    },
}

/// The user behind a session. A [`Principal`] has only the name, which another user may take after a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserRef {
    /// The permanent ID.
    pub id: String,
    /// The login name.
    pub name: String,
}

impl UserRef {
    /// Refers to the user with this ID and name.
    pub fn new(id: impl Into<String>, name: impl Into<String>) -> Self {
        Self { id: id.into(), name: name.into() }
    }
}

/// The role of an operator's token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Full access to all user-facing operations.
    Admin,
    /// Read-only access to everything.
    Viewer,
}

/// The role of a member's token in its project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Read-only access to the project's resources.
    Viewer,
    /// Read and write access to the project's resources.
    Editor,
}

impl Principal {
    /// The project of a user who has no role in the selected one. No project has this ID, and
    /// [`authorize`](crate::authorize()) denies its members everything.
    pub const NO_PROJECT: &str = "(none)";

    /// Returns a member's project ID, or `None` for services and operators.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Member { project, .. } => Some(project),
            Self::Service { .. } | Self::Operator { .. } => None,
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { service, node } => write!(f, "service {service}/{node}"),
            Self::Operator { name, role: Role::Admin } => write!(f, "admin {name}"),
            Self::Operator { name, role: Role::Viewer } => write!(f, "viewer {name}"),
            Self::Member { name, project, .. } if project == Self::NO_PROJECT => write!(f, "user {name}"),
            Self::Member { name, project, role } => {
                let role = match role {
                    MemberRole::Viewer => "viewer",
                    MemberRole::Editor => "editor",
                };
                write!(f, "{role} {name} of project {project}")
            }
        }
    }
}

/// Returns the authenticated caller of a request.
///
/// # Errors
/// UNAUTHENTICATED if the request did not pass the authentication of a [`GrpcServer`](crate::GrpcServer).
pub fn principal<T>(request: &tonic::Request<T>) -> Result<&Principal, Status> {
    let principal = request.extensions().get::<Arc<Principal>>();
    principal.map(Arc::as_ref).ok_or_else(|| Status::unauthenticated("the caller is not known"))
}
