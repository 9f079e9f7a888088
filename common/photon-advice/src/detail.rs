//! Puts an [`ErrorDetail`] into a gRPC status, and reads it back.

use std::fmt::Display;

use prost::Message;
use prost_types::Any;
use tonic::{Code, Status};

use crate::{ErrorDetail, Fix};

const TYPE_URL: &str = "type.googleapis.com/photon.advice.v1.ErrorDetail";

/// `google.rpc.Status`, as which gRPC libraries decode the details of a status.
#[derive(Message)]
#[non_exhaustive]
pub struct RpcStatus {
    /// The status code. grpc-go reports `INTERNAL` if it is not the call's.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// A copy of the call's message, which some libraries require to be equal.
    #[prost(string, tag = "2")]
    pub message: String,
    /// The details.
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

impl RpcStatus {
    /// Creates a status with one detail.
    pub fn new(code: Code, message: &str, detail: Any) -> Self {
        Self { code: code.into(), message: message.to_owned(), details: vec![detail] }
    }
}

/// An error that changes what a client does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The login needs the code of an authenticator.
    CodeRequired,
    /// The user must set up an authenticator before logging in.
    SetupRequired,
    /// The agent in the guest does not respond, which may pass once the guest has booted.
    AgentNotResponding,
    /// Neither end of the traffic in question is a port of the project.
    NoPortInvolved,
    /// The project already has a certificate with the name of a new one.
    CertificateExists,
}

impl Reason {
    /// The value of [`ErrorDetail::reason`].
    pub fn name(self) -> &'static str {
        match self {
            Self::CodeRequired => "code_required",
            Self::SetupRequired => "setup_required",
            Self::AgentNotResponding => "agent_not_responding",
            Self::NoPortInvolved => "no_port_involved",
            Self::CertificateExists => "certificate_exists",
        }
    }

    /// Whether this is the reason for an error.
    pub fn explains(self, status: &Status) -> bool {
        ErrorDetail::of(status).reason == self.name()
    }
}

impl ErrorDetail {
    /// A longer message gets no detail: the detail repeats it, and peers accept 16 KiB of headers in total.
    const MESSAGE_BYTES_MAX: usize = 2 << 10;

    /// Returns the detail of a status. It is empty if the status has none, as from an earlier release.
    pub fn of(status: &Status) -> Self {
        let details = RpcStatus::decode(status.details()).unwrap_or_default().details;
        let detail = details.iter().find(|detail| detail.type_url == TYPE_URL);
        detail.and_then(|detail| Self::decode(&detail.value[..]).ok()).unwrap_or_default()
    }

    /// Describes an invalid field.
    pub fn for_field(path: &str) -> Self {
        Self { field: path.to_owned(), ..Self::default() }
    }

    /// Describes a missing resource. `kind` is its name in messages, such as `floating IP`.
    pub fn for_missing(kind: &str) -> Self {
        Self { missing: kind.to_ascii_lowercase().replace(' ', "_"), ..Self::default() }
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self { reason: reason.name().to_owned(), ..self }
    }

    /// Sets or clears the fix.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<Option<Fix>>) -> Self {
        Self { fix: fix.into(), ..self }
    }

    /// The names in the field's path, without indices: `pools` and `timeout_ms` for `pools[0].timeout_ms`.
    pub fn field_names(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.field.split('.').filter_map(|part| part.split('[').next()).filter(|name| !name.is_empty())
    }

    /// Returns a status that carries this detail, unless the detail is empty or the status would be too large.
    pub fn status(&self, code: Code, message: impl Into<String>) -> Status {
        let message = message.into();
        let bytes = self.encoded_len();
        if bytes == 0 || bytes + message.len() > Self::MESSAGE_BYTES_MAX {
            return Status::new(code, message);
        }
        let detail = Any { type_url: TYPE_URL.to_owned(), value: self.encode_to_vec() };
        let details = RpcStatus::new(code, &message, detail).encode_to_vec();
        Status::with_details(code, message, details.into())
    }
}

/// Returns `INVALID_ARGUMENT` for the field at `path`, with the message `path: description`.
pub fn invalid_field(path: &str, description: impl Display) -> Status {
    invalid_request(path, format!("{path}: {description}"))
}

/// Like [`invalid_field`], for a message that needs no prefix.
pub fn invalid_request(path: &str, message: impl Into<String>) -> Status {
    ErrorDetail::for_field(path).status(Code::InvalidArgument, message)
}

/// Returns `NOT_FOUND` for a resource of this kind.
pub fn not_found(kind: &str, message: impl Into<String>) -> Status {
    ErrorDetail::for_missing(kind).status(Code::NotFound, message)
}

/// Returns a status with the same code and detail, and another message.
pub fn reworded(status: &Status, message: impl Into<String>) -> Status {
    ErrorDetail::of(status).status(status.code(), message)
}

/// Passes on another service's error. The field is dropped, because the caller sent a different request.
pub fn from_service(service: &str, status: &Status) -> Status {
    let detail = ErrorDetail { field: String::new(), ..ErrorDetail::of(status) };
    detail.status(status.code(), format!("{service}: {}", status.message()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FixKind;

    #[test]
    fn detail_survives_headers_and_rewording() {
        let detail = ErrorDetail::for_field("pools[0].name").with_fix(FixKind::CreateZone.fix());
        let response = detail.status(Code::AlreadyExists, "taken").into_http::<()>();

        let status = reworded(&Status::from_header_map(response.headers()).unwrap(), "vergeben");

        assert_eq!(ErrorDetail::of(&status), detail);
        assert_eq!(detail.field_names().collect::<Vec<_>>(), ["pools", "name"]);
        let envelope = RpcStatus::decode(status.details()).unwrap();
        assert_eq!((Code::from(envelope.code), envelope.message.as_str()), (Code::AlreadyExists, "vergeben"));
    }

    #[test]
    fn foreign_details_are_ignored() {
        let status = Status::with_details(Code::Aborted, "conflict", vec![0x0a, 0x01, 0xff].into());

        assert_eq!(ErrorDetail::of(&status), ErrorDetail::default());
    }

    #[test]
    fn long_message_is_not_repeated() {
        let status = invalid_field("name", "x".repeat(8_000));

        assert!(status.details().is_empty());
        assert_eq!(status.message().len(), 8_006);
    }
}
