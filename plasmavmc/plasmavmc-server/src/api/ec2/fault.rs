//! EC2 error responses, with the codes that clients match on.

use std::{error::Error as _, fmt};

use axum::http::StatusCode;
use metadata_store::StoreError;
use photon_records::CommitError;
use tonic::Status;

use super::xml::Xml;
use crate::{
    editor::EditError,
    metadata::keys::Kind,
    quota::{Quota, QuotaError},
};

/// An EC2 error code and message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) code: Code,
    pub(super) message: String,
}

/// Declares EC2 error codes: the variant, its HTTP status and its wire name.
macro_rules! codes {
    ($($code:ident = $status:ident $text:literal,)+) => {
        /// An EC2 error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Code {
            $($code,)+
        }

        impl Code {
            fn text(self) -> &'static str {
                match self {
                    $(Self::$code => $text,)+
                }
            }

            fn status(self) -> StatusCode {
                match self {
                    $(Self::$code => StatusCode::$status,)+
                }
            }
        }
    };
}

codes! {
    AuthFailure = UNAUTHORIZED "AuthFailure",
    DependencyViolation = BAD_REQUEST "DependencyViolation",
    DryRunOperation = PRECONDITION_FAILED "DryRunOperation",
    IdempotentParameterMismatch = BAD_REQUEST "IdempotentParameterMismatch",
    IncorrectInstanceState = BAD_REQUEST "IncorrectInstanceState",
    IncorrectState = BAD_REQUEST "IncorrectState",
    InstanceLimitExceeded = BAD_REQUEST "InstanceLimitExceeded",
    InsufficientAddresses = BAD_REQUEST "InsufficientFreeAddressesInSubnet",
    InsufficientCapacity = BAD_REQUEST "InsufficientInstanceCapacity",
    InternalError = INTERNAL_SERVER_ERROR "InternalError",
    InvalidAction = BAD_REQUEST "InvalidAction",
    InvalidKeyFormat = BAD_REQUEST "InvalidKey.Format",
    InvalidParameterCombination = BAD_REQUEST "InvalidParameterCombination",
    InvalidParameterValue = BAD_REQUEST "InvalidParameterValue",
    KeyPairExists = BAD_REQUEST "InvalidKeyPair.Duplicate",
    MissingParameter = BAD_REQUEST "MissingParameter",
    NoGroup = BAD_REQUEST "InvalidGroup.NotFound",
    NoImage = BAD_REQUEST "InvalidAMIID.NotFound",
    NoInstance = BAD_REQUEST "InvalidInstanceID.NotFound",
    NoInstanceType = BAD_REQUEST "InvalidInstanceType",
    NoKeyPair = BAD_REQUEST "InvalidKeyPair.NotFound",
    NoPlacementGroup = BAD_REQUEST "InvalidPlacementGroup.Unknown",
    NoPort = BAD_REQUEST "InvalidNetworkInterfaceID.NotFound",
    NoSnapshot = BAD_REQUEST "InvalidSnapshot.NotFound",
    NoSubnet = BAD_REQUEST "InvalidSubnetID.NotFound",
    NoVolume = BAD_REQUEST "InvalidVolume.NotFound",
    NoVpc = BAD_REQUEST "InvalidVpcID.NotFound",
    NoZone = BAD_REQUEST "InvalidZone.NotFound",
    NotPermitted = BAD_REQUEST "OperationNotPermitted",
    UnknownPath = NOT_FOUND "InvalidAction",
    RequestExpired = BAD_REQUEST "RequestExpired",
    RequestLimitExceeded = SERVICE_UNAVAILABLE "RequestLimitExceeded",
    ResourceLimitExceeded = BAD_REQUEST "ResourceLimitExceeded",
    AddressInUse = BAD_REQUEST "InvalidIPAddress.InUse",
    TooLarge = PAYLOAD_TOO_LARGE "RequestEntityTooLarge",
    UnauthorizedOperation = FORBIDDEN "UnauthorizedOperation",
    Unavailable = SERVICE_UNAVAILABLE "Unavailable",
    UnsupportedOperation = BAD_REQUEST "UnsupportedOperation",
    VcpuLimitExceeded = BAD_REQUEST "VcpuLimitExceeded",
    VolumeZoneMismatch = BAD_REQUEST "InvalidVolume.ZoneMismatch",
    VolumeInUse = BAD_REQUEST "VolumeInUse",
    VolumeLimitExceeded = BAD_REQUEST "VolumeLimitExceeded",
}

impl Fault {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the HTTP status and XML body of the error response.
    pub(super) fn render(self, request_id: &str) -> (StatusCode, String) {
        let Self { code, message } = self;
        let error = Xml::default().text("Code", code.text()).text("Message", message);
        let errors = Xml::default().element("Errors", Xml::default().element("Error", error));
        (code.status(), errors.text("RequestID", request_id).document("Response"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.text(), self.message)
    }
}

/// Maps an editor error to an EC2 code. Returns `None` for store errors that are mapped by their gRPC status.
fn edit_error_code(error: &EditError) -> Option<Code> {
    Some(match error {
        EditError::Invalid(_)
        | EditError::Ambiguous { .. }
        | EditError::TooLarge
        | EditError::Commit(CommitError::TooMuch)
        | EditError::NodeNotFound { .. }
        | EditError::NotAnOrphan { .. } => Code::InvalidParameterValue,
        EditError::Missing { kind, .. } => not_found_code(*kind),
        EditError::Exists { kind: Kind::KeyPair, .. } => Code::KeyPairExists,
        EditError::Exists { .. } => Code::InvalidParameterValue,
        EditError::ClientTokenReused { .. } => Code::IdempotentParameterMismatch,
        EditError::InUse { kind: Kind::Volume, .. } => Code::VolumeInUse,
        EditError::InUse { .. } | EditError::Held(_) | EditError::NodeInUse { .. } => {
            Code::DependencyViolation
        }
        EditError::Deleting(_)
        | EditError::NotDeleted
        | EditError::InstanceOff
        | EditError::ShrinkWhileRunning
        | EditError::Moving => Code::IncorrectInstanceState,
        EditError::BootVolume { .. } | EditError::Protected { .. } | EditError::NotInSnapshot { .. } => {
            Code::NotPermitted
        }
        EditError::Unsupported { .. }
        | EditError::Precondition(_)
        | EditError::ReplicaFault(_)
        | EditError::NotUpgraded(_)
        | EditError::NotAttached { .. }
        | EditError::NotReady { .. } => Code::IncorrectState,
        EditError::VolumeOnOtherNode { .. } => Code::VolumeZoneMismatch,
        EditError::Quota(QuotaError::TooMany { kind, .. }) => quota_code(*kind),
        EditError::Quota(_) => Code::NotPermitted,
        EditError::Unschedulable(_) | EditError::NoOtherNode => Code::InsufficientCapacity,
        EditError::VersionMismatch { .. } | EditError::Commit(CommitError::Contended | CommitError::Busy) => {
            Code::Unavailable
        }
        EditError::Commit(CommitError::Store(StoreError::NoSpace { .. })) => Code::ResourceLimitExceeded,
        EditError::Commit(CommitError::Store(_)) => return None,
    })
}

fn not_found_code(kind: Kind) -> Code {
    match kind {
        Kind::Instance => Code::NoInstance,
        Kind::Volume => Code::NoVolume,
        Kind::Snapshot => Code::NoSnapshot,
        Kind::Image => Code::NoImage,
        Kind::KeyPair => Code::NoKeyPair,
        Kind::Group => Code::NoPlacementGroup,
        // EC2 requests never refer to templates.
        Kind::Template => Code::InvalidParameterValue,
    }
}

fn quota_code(kind: Quota) -> Code {
    match kind {
        Quota::Instances => Code::InstanceLimitExceeded,
        Quota::Cpus => Code::VcpuLimitExceeded,
        Quota::Volumes | Quota::VolumeGib => Code::VolumeLimitExceeded,
        _ => Code::ResourceLimitExceeded,
    }
}

/// Infers the code for a PrismNET `NotFound` error from its message.
fn network_not_found_code(message: &str) -> Code {
    match message {
        _ if message.contains("security group") => Code::NoGroup,
        _ if message.contains("port") => Code::NoPort,
        _ => Code::NoSubnet,
    }
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let source = status.source().and_then(|source| source.downcast_ref::<EditError>());
        let code = source.and_then(edit_error_code).unwrap_or_else(|| match status.code() {
            tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidParameterValue,
            tonic::Code::PermissionDenied => Code::UnauthorizedOperation,
            tonic::Code::NotFound => network_not_found_code(status.message()),
            tonic::Code::AlreadyExists => Code::AddressInUse,
            tonic::Code::FailedPrecondition => Code::IncorrectState,
            tonic::Code::ResourceExhausted => Code::InsufficientAddresses,
            tonic::Code::Aborted | tonic::Code::Unavailable | tonic::Code::DeadlineExceeded => {
                Code::Unavailable
            }
            _ => Code::InternalError,
        });
        Self::new(code, status.message())
    }
}

impl From<EditError> for Fault {
    fn from(error: EditError) -> Self {
        Status::from(error).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_map_to_ec2_codes() {
        let missing = EditError::Missing { kind: Kind::Instance, id_or_name: "web".to_owned() };
        let (status, document) = Fault::from(missing).render("7");
        assert_eq!(status, StatusCode::BAD_REQUEST);
        let expected = "<Response><Errors><Error><Code>InvalidInstanceID.NotFound</Code><Message>there is no instance \
                        \"web\" in the project</Message></Error></Errors><RequestID>7</RequestID></Response>";
        assert!(document.ends_with(expected), "{document}");
        let absent = Status::not_found("there is no security group \"web\" in the project");
        assert_eq!(Fault::from(absent).code, Code::NoGroup);
        assert_eq!(Fault::from(Status::unavailable("later")).code.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(Fault::from(EditError::Commit(CommitError::Contended)).code, Code::Unavailable);
    }
}
