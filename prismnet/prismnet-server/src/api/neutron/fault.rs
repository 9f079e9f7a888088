//! Errors as Neutron tells them: by the names of its exceptions, which clients look for.

use std::error::Error as _;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use metadata_store::StoreError;
use photon_projects::openstack::{Answer, shortened};
use serde_json::json;
use tonic::{Code, Status};

use crate::{
    editor::EditError,
    metadata::keys::Kind,
    quota::{QuotaError, resource},
};

const INVALID: &str = "InvalidInput";
const CONFLICT: &str = "Conflict";
const OVER_QUOTA: &str = "OverQuota";

/// Why a request is not carried out: HTTP's code, what Neutron calls the error, and words about it.
#[derive(Debug)]
pub(super) struct Fault(pub(super) StatusCode, pub(super) &'static str, pub(super) String);

impl Fault {
    /// Something in the request can never be accepted.
    pub(super) fn invalid(words: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, INVALID, words.into())
    }

    /// A value of the request, in Neutron's words.
    pub(super) fn value(field: &str, found: &str, accepted: &str) -> Self {
        Self::invalid(format!("Invalid input for {field}. Reason: '{found}' is not accepted. {accepted}"))
    }

    pub(super) fn missing(kind: &'static str, what: &str) -> Self {
        Self(StatusCode::NOT_FOUND, kind, format!("{what} could not be found."))
    }

    /// Others were first, again and again.
    pub(super) fn contended() -> Self {
        let words = "Too many concurrent changes to the same resource; try again.";
        Self(StatusCode::CONFLICT, CONFLICT, words.to_owned())
    }

    pub(super) fn over_quota(resource: &str) -> Self {
        Self(StatusCode::CONFLICT, OVER_QUOTA, exceeded(resource))
    }

    pub(super) fn is(&self, code: StatusCode) -> bool {
        self.0 == code
    }

    /// Whether the value of a field of the gRPC API is refused. Such errors begin with it.
    pub(super) fn is_about(&self, field: &str) -> bool {
        let Self(code, _, words) = self;
        *code == StatusCode::BAD_REQUEST
            && words.strip_prefix(field).is_some_and(|rest| rest.starts_with(": "))
    }
}

/// The code and the name of an error, and words that clients look for, if there are any.
type Known = (StatusCode, &'static str, Option<String>);

fn known(error: &EditError) -> Option<Known> {
    let (conflict, bad) = (StatusCode::CONFLICT, StatusCode::BAD_REQUEST);
    Some(match error {
        EditError::Invalid(_) | EditError::Ambiguous { .. } | EditError::TooMuch => (bad, INVALID, None),
        EditError::Missing { kind, .. } => (StatusCode::NOT_FOUND, missing(*kind), None),
        EditError::Exists { kind: Kind::Group, .. } => (conflict, "SecurityGroupDefaultAlreadyExists", None),
        EditError::SameRule { rule } => {
            let words = format!("Security group rule already exists. Rule id is {rule}.");
            (conflict, "SecurityGroupRuleExists", Some(words))
        }
        EditError::RuleTwice { .. } => (conflict, "DuplicateSecurityGroupRuleInPost", None),
        EditError::Conflict(_) | EditError::Exists { .. } | EditError::Contended => {
            (conflict, CONFLICT, None)
        }
        EditError::InUse { kind, by, .. } => (conflict, in_use(*kind), ports_left(*kind, by)),
        EditError::Changed { .. } => {
            (StatusCode::PRECONDITION_FAILED, "RevisionNumberConstraintFailed", None)
        }
        EditError::Withheld(QuotaError::TooMany { kind, .. }) => {
            (conflict, OVER_QUOTA, Some(exceeded(resource(*kind))))
        }
        EditError::Withheld(_) => (conflict, CONFLICT, None),
        EditError::AddressTaken { .. } => (conflict, "IpAddressAlreadyAllocated", None),
        EditError::MacTaken { .. } => (conflict, "MacAddressInUse", None),
        EditError::AddressBudget { .. } | EditError::Store(StoreError::NoSpace { .. }) => {
            (conflict, OVER_QUOTA, None)
        }
        EditError::NoneLeft { .. } => (conflict, "IpAddressGenerationFailure", None),
        EditError::Overlaps { cidr, .. } => {
            (bad, INVALID, Some(format!("Requested subnet with cidr: {cidr} overlaps with another subnet.")))
        }
        EditError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", None),
        EditError::Store(_) => return None,
    })
}

fn exceeded(resource: &str) -> String {
    format!("Quota exceeded for resources: ['{resource}'].")
}

fn missing(kind: Kind) -> &'static str {
    match kind {
        Kind::Network => "NetworkNotFound",
        Kind::Subnet => "SubnetNotFound",
        Kind::Port => "PortNotFound",
        Kind::Group => "SecurityGroupNotFound",
        Kind::Rule => "SecurityGroupRuleNotFound",
        Kind::AddressGroup => "AddressGroupNotFound",
        Kind::Router => "RouterNotFound",
        Kind::FloatingIp => "FloatingIPNotFound",
    }
}

fn in_use(kind: Kind) -> &'static str {
    match kind {
        Kind::Network => "NetworkInUse",
        Kind::Subnet => "SubnetInUse",
        Kind::Port => "PortInUse",
        Kind::Group => "SecurityGroupInUse",
        Kind::Rule => "SecurityGroupRuleInUse",
        Kind::AddressGroup => "AddressGroupInUse",
        Kind::Router => "RouterInUse",
        Kind::FloatingIp => "InUse",
    }
}

fn ports_left(kind: Kind, by: &str) -> Option<String> {
    let words = "There are one or more ports still in use on the network.";
    (kind == Kind::Network && by.ends_with(Kind::Port.word())).then(|| words.to_owned())
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let source = status.source().and_then(|source| source.downcast_ref::<EditError>());
        if let Some((code, kind, words)) = source.and_then(known) {
            let words = words.map(|words| format!("{words} ")).unwrap_or_default();
            return Self(code, kind, format!("{words}{}", status.message()));
        }
        let (code, kind) = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => (StatusCode::BAD_REQUEST, INVALID),
            Code::PermissionDenied => (StatusCode::FORBIDDEN, "PolicyNotAuthorized"),
            Code::NotFound => (StatusCode::NOT_FOUND, "NotFound"),
            Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted | Code::ResourceExhausted => {
                (StatusCode::CONFLICT, CONFLICT)
            }
            Code::Unavailable | Code::DeadlineExceeded => {
                (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
            }
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "HTTPInternalServerError"),
        };
        Self(code, kind, status.message().to_owned())
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Self {
        Status::from(EditError::from(error)).into()
    }
}

impl IntoResponse for Fault {
    fn into_response(self) -> Response {
        let Self(code, kind, words) = self;
        let error = json!({ "type": kind, "message": shortened(&words), "detail": "" });
        Answer(code, json!({ "NeutronError": error })).into_response()
    }
}
