//! The authenticated caller. The server adds it to each request's extensions before any service runs.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use tonic::Status;

/// Who calls: one of our services by its certificate, or a person by a token. Operators are there for the whole cloud, members
/// for what belongs to one project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// A service, by the identity in its certificate.
    Service {
        /// Its name, such as `flashdns`.
        service: String,
        /// Its node, such as `1`.
        node: String,
    },
    /// A person, by a bearer token.
    Operator {
        /// Name of the token.
        name: String,
        /// What the token may do.
        role: Role,
    },
    /// Somebody who works in one project, by a bearer token.
    Member {
        /// Name of the token.
        name: String,
        /// Id of the project.
        project: String,
        /// What the token may do there.
        role: MemberRole,
    },
}

/// What an operator's token may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Everything that people do.
    Admin,
    /// Read everything, change nothing.
    Viewer,
}

/// What a member's token may do in its project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Read what belongs to the project.
    Viewer,
    /// Read it and change it.
    Editor,
}

impl Principal {
    /// Id of the project that somebody is a member of; `None`: they are there for no single one.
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

/// Who sent a request.
///
/// # Errors
/// UNAUTHENTICATED when the request did not come through a [`GrpcServer`](crate::GrpcServer), which lets none in
/// without a principal.
pub fn principal<T>(request: &tonic::Request<T>) -> Result<&Principal, Status> {
    let principal = request.extensions().get::<Arc<Principal>>();
    principal.map(Arc::as_ref).ok_or_else(|| Status::unauthenticated("the caller is not known"))
}
