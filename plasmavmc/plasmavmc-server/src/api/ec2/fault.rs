//! Errors as EC2 tells them: by codes that its clients look for.

use std::{error::Error as _, fmt};

use axum::http::StatusCode;
use metadata_store::StoreError;
use tonic::Status;

use super::xml::Xml;
use crate::{
    editor::EditError,
    metadata::keys::Kind,
    quota::{Quota, QuotaError},
};

/// Why a request is not carried out, and words about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) code: Code,
    pub(super) words: String,
}

/// Declares EC2's codes, each by its name in the program, with HTTP's status, and as clients know it.
macro_rules! codes {
    ($($code:ident = $status:ident $text:literal,)+) => {
        /// What EC2 calls an error.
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
    NotThere = NOT_FOUND "InvalidAction",
    RequestExpired = BAD_REQUEST "RequestExpired",
    RequestLimitExceeded = SERVICE_UNAVAILABLE "RequestLimitExceeded",
    ResourceLimitExceeded = BAD_REQUEST "ResourceLimitExceeded",
    TakenAddress = BAD_REQUEST "InvalidIPAddress.InUse",
    TooLarge = PAYLOAD_TOO_LARGE "RequestEntityTooLarge",
    UnauthorizedOperation = FORBIDDEN "UnauthorizedOperation",
    Unavailable = SERVICE_UNAVAILABLE "Unavailable",
    UnsupportedOperation = BAD_REQUEST "UnsupportedOperation",
    VcpuLimitExceeded = BAD_REQUEST "VcpuLimitExceeded",
    VolumeApart = BAD_REQUEST "InvalidVolume.ZoneMismatch",
    VolumeInUse = BAD_REQUEST "VolumeInUse",
    VolumeLimitExceeded = BAD_REQUEST "VolumeLimitExceeded",
}

impl Fault {
    pub(super) fn new(code: Code, words: impl Into<String>) -> Self {
        Self { code, words: words.into() }
    }

    /// What is answered: HTTP's status, and a document.
    pub(super) fn answer(self, request: &str) -> (StatusCode, String) {
        let Self { code, words } = self;
        let error = Xml::default().text("Code", code.text()).text("Message", words);
        let errors = Xml::default().part("Errors", Xml::default().part("Error", error));
        (code.status(), errors.text("RequestID", request).document("Response"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.text(), self.words)
    }
}

/// What our own refusals are called. `None`: that depends on what the store has said.
fn known(error: &EditError) -> Option<Code> {
    Some(match error {
        EditError::Invalid(_)
        | EditError::Ambiguous { .. }
        | EditError::TooMuch
        | EditError::NoMachine { .. }
        | EditError::NoOrphan { .. } => Code::InvalidParameterValue,
        EditError::Missing { kind, .. } => missing(*kind),
        EditError::Exists { kind: Kind::KeyPair, .. } => Code::KeyPairExists,
        EditError::Exists { .. } => Code::InvalidParameterValue,
        EditError::OtherRequest { .. } => Code::IdempotentParameterMismatch,
        EditError::InUse { kind: Kind::Volume, .. } => Code::VolumeInUse,
        EditError::InUse { .. } | EditError::MachineInUse { .. } => Code::DependencyViolation,
        EditError::Going(_) | EditError::Wanted | EditError::Off | EditError::Runs | EditError::Moving => {
            Code::IncorrectInstanceState
        }
        EditError::BootsFrom { .. } | EditError::NotInSnapshot { .. } => Code::NotPermitted,
        EditError::Unsupported { .. }
        | EditError::Precondition(_)
        | EditError::NotAttached { .. }
        | EditError::NotReady { .. } => Code::IncorrectState,
        EditError::Apart { .. } => Code::VolumeApart,
        EditError::Withheld(QuotaError::TooMany { kind, .. }) => exceeded(*kind),
        EditError::Withheld(_) => Code::NotPermitted,
        EditError::NoRoom(_) | EditError::Alone => Code::InsufficientCapacity,
        EditError::Changed { .. } | EditError::Contended | EditError::Busy => Code::Unavailable,
        EditError::Store(StoreError::NoSpace { .. }) => Code::ResourceLimitExceeded,
        EditError::Store(_) => return None,
    })
}

fn missing(kind: Kind) -> Code {
    match kind {
        Kind::Instance => Code::NoInstance,
        Kind::Volume => Code::NoVolume,
        Kind::Snapshot => Code::NoSnapshot,
        Kind::Image => Code::NoImage,
        Kind::KeyPair => Code::NoKeyPair,
        Kind::Group => Code::NoPlacementGroup,
        // Clients never name one.
        Kind::Template => Code::InvalidParameterValue,
    }
}

fn exceeded(kind: Quota) -> Code {
    match kind {
        Quota::Instances => Code::InstanceLimitExceeded,
        Quota::Cpus => Code::VcpuLimitExceeded,
        Quota::Volumes | Quota::VolumeGib => Code::VolumeLimitExceeded,
        _ => Code::ResourceLimitExceeded,
    }
}

/// What PrismNET does not find.
fn missing_there(words: &str) -> Code {
    match words {
        _ if words.contains("security group") => Code::NoGroup,
        _ if words.contains("port") => Code::NoPort,
        _ => Code::NoSubnet,
    }
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let source = status.source().and_then(|source| source.downcast_ref::<EditError>());
        let code = source.and_then(known).unwrap_or_else(|| match status.code() {
            tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidParameterValue,
            tonic::Code::PermissionDenied => Code::UnauthorizedOperation,
            tonic::Code::NotFound => missing_there(status.message()),
            tonic::Code::AlreadyExists => Code::TakenAddress,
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
    fn refusals_have_the_codes_that_clients_wait_for() {
        let missing = EditError::Missing { kind: Kind::Instance, named: "web".to_owned() };
        let (status, document) = Fault::from(missing).answer("7");
        assert_eq!(status, StatusCode::BAD_REQUEST);
        let expected = "<Response><Errors><Error><Code>InvalidInstanceID.NotFound</Code><Message>there is no instance \
                        \"web\" in the project</Message></Error></Errors><RequestID>7</RequestID></Response>";
        assert!(document.ends_with(expected), "{document}");
        let absent = Status::not_found("there is no security group \"web\" in the project");
        assert_eq!(Fault::from(absent).code, Code::NoGroup);
        assert_eq!(Fault::from(Status::unavailable("later")).code.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(Fault::from(EditError::Contended).code, Code::Unavailable);
    }
}
