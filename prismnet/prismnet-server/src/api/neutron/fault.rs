//! Errors in Neutron's format. Clients match on the names of Neutron's exceptions.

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
    quota::{QuotaError, resource_name},
};

const INVALID: &str = "InvalidInput";
const CONFLICT: &str = "Conflict";
const OVER_QUOTA: &str = "OverQuota";

/// An error response: the HTTP status, Neutron's exception name and a message.
#[derive(Debug)]
pub(super) struct Fault(pub(super) StatusCode, pub(super) &'static str, pub(super) String);

impl Fault {
    /// Returns a 400 `InvalidInput` error.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, INVALID, message.into())
    }

    /// Rejects a field's value, using Neutron's wording.
    pub(super) fn invalid_value(field: &str, value: &str, accepted: &str) -> Self {
        Self::invalid(format!("Invalid input for {field}. Reason: '{value}' is not accepted. {accepted}"))
    }

    pub(super) fn not_found(kind: &'static str, subject: &str) -> Self {
        Self(StatusCode::NOT_FOUND, kind, format!("{subject} could not be found."))
    }

    /// Returns the error for an update that exhausted its retries on conflicts.
    pub(super) fn contended() -> Self {
        let message = "Too many concurrent changes to the same resource; try again.";
        Self(StatusCode::CONFLICT, CONFLICT, message.to_owned())
    }

    pub(super) fn over_quota(resource: &str) -> Self {
        Self(StatusCode::CONFLICT, OVER_QUOTA, over_quota_message(resource))
    }

    pub(super) fn has_status(&self, code: StatusCode) -> bool {
        self.0 == code
    }

    /// Returns whether the gRPC API rejected the value of `field`. Such messages start with the field's name.
    pub(super) fn is_invalid_field(&self, field: &str) -> bool {
        let Self(code, _, message) = self;
        *code == StatusCode::BAD_REQUEST
            && message.strip_prefix(field).is_some_and(|rest| rest.starts_with(": "))
    }
}

/// The HTTP status, the exception name, and an optional message prefix that clients match on.
type Translation = (StatusCode, &'static str, Option<String>);

fn translate(error: &EditError) -> Option<Translation> {
    let conflict = StatusCode::CONFLICT;
    let bad_request = StatusCode::BAD_REQUEST;
    Some(match error {
        EditError::Invalid(_) | EditError::Ambiguous { .. } | EditError::TooLarge => {
            (bad_request, INVALID, None)
        }
        EditError::Missing { kind, .. } => (StatusCode::NOT_FOUND, not_found_exception(*kind), None),
        EditError::Exists { kind: Kind::Group, .. } => (conflict, "SecurityGroupDefaultAlreadyExists", None),
        EditError::RuleExists { rule } => {
            let message = format!("Security group rule already exists. Rule id is {rule}.");
            (conflict, "SecurityGroupRuleExists", Some(message))
        }
        EditError::DuplicateRule { .. } => (conflict, "DuplicateSecurityGroupRuleInPost", None),
        EditError::Conflict(_) | EditError::Exists { .. } | EditError::Contended => {
            (conflict, CONFLICT, None)
        }
        EditError::InUse { kind, by: used_by, .. } => {
            (conflict, in_use_exception(*kind), ports_in_use_message(*kind, used_by))
        }
        EditError::Held(_) => (conflict, in_use_exception(Kind::Port), None),
        EditError::VersionMismatch { .. } => {
            (StatusCode::PRECONDITION_FAILED, "RevisionNumberConstraintFailed", None)
        }
        EditError::Quota(QuotaError::TooMany { kind, .. }) => {
            (conflict, OVER_QUOTA, Some(over_quota_message(resource_name(*kind))))
        }
        EditError::Quota(_) => (conflict, CONFLICT, None),
        EditError::AddressTaken { .. } => (conflict, "IpAddressAlreadyAllocated", None),
        EditError::MacTaken { .. } => (conflict, "MacAddressInUse", None),
        EditError::AddressBudget { .. } | EditError::Store(StoreError::NoSpace { .. }) => {
            (conflict, OVER_QUOTA, None)
        }
        EditError::SubnetExhausted { .. } => (conflict, "IpAddressGenerationFailure", None),
        EditError::Overlaps { cidr, .. } => (
            bad_request,
            INVALID,
            Some(format!("Requested subnet with cidr: {cidr} overlaps with another subnet.")),
        ),
        EditError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", None),
        EditError::Store(_) => return None,
    })
}

fn over_quota_message(resource: &str) -> String {
    format!("Quota exceeded for resources: ['{resource}'].")
}

fn not_found_exception(kind: Kind) -> &'static str {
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

fn in_use_exception(kind: Kind) -> &'static str {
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

fn ports_in_use_message(kind: Kind, used_by: &str) -> Option<String> {
    let message = "There are one or more ports still in use on the network.";
    (kind == Kind::Network && used_by.ends_with(Kind::Port.display_name())).then(|| message.to_owned())
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let source = status.source().and_then(|source| source.downcast_ref::<EditError>());
        if let Some((code, kind, prefix)) = source.and_then(translate) {
            let prefix = prefix.map(|prefix| format!("{prefix} ")).unwrap_or_default();
            return Self(code, kind, format!("{prefix}{}", status.message()));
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
        let Self(code, kind, message) = self;
        let error = json!({ "type": kind, "message": shortened(&message), "detail": "" });
        Answer(code, json!({ "NeutronError": error })).into_response()
    }
}
