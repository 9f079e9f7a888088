//! Runs an S3 request whose caller the control API has authenticated.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode};
use lightningstor_sigv4::AuthType;
use quick_xml::escape::unescape;
use time::OffsetDateTime;
use tonic::{Code, Status};

use super::{
    Identity, S3, XML_BYTES_MAX,
    identity::{Signature, SignatureVersion},
    names,
    payload::Outcome,
};
use crate::metadata::records::Owner;

impl S3 {
    /// Runs a change with the rights of the read-write session `session_id`.
    pub(crate) async fn change_as(
        &self,
        owner: Owner,
        session_id: String,
        is_operator: bool,
        mut request: Request<Bytes>,
    ) -> Result<(), Status> {
        request.extensions_mut().insert(Identity::from(Signature {
            owner: Arc::new(owner),
            is_read_only: false,
            is_operator,
            scope: None,
            access_key: session_id,
            version: SignatureVersion::V4,
            auth_type: AuthType::Header,
            signed_at: OffsetDateTime::now_utc(),
            payload: "UNSIGNED-PAYLOAD".to_owned(),
        }));
        let result = match names::check(request.uri().path()) {
            Ok(()) => Box::pin(self.call_codec(request.map(s3s::Body::from), Outcome::default())).await,
            Err(error) => Err(error),
        };
        let response = result.or_else(s3s::S3Error::to_http_response);
        let mut response = response.map_err(|error| Status::internal(error.to_string()))?;
        if response.status().is_success() {
            return Ok(());
        }
        let document = response.body_mut().store_all_limited(XML_BYTES_MAX).await.unwrap_or_default();
        Err(error_status(response.status(), &String::from_utf8_lossy(&document)))
    }
}

fn error_status(status: StatusCode, document: &str) -> Status {
    let name = element(document, "Code").unwrap_or_else(|| status.to_string());
    let code = match (name.as_str(), status) {
        ("BucketAlreadyExists" | "BucketAlreadyOwnedByYou", _) => Code::AlreadyExists,
        ("TooManyBuckets" | "QuotaExceeded", _) => Code::ResourceExhausted,
        (_, StatusCode::FORBIDDEN) => Code::PermissionDenied,
        (_, StatusCode::NOT_FOUND) => Code::NotFound,
        (_, StatusCode::CONFLICT) => Code::FailedPrecondition,
        (_, StatusCode::SERVICE_UNAVAILABLE) => Code::Unavailable,
        _ if status.is_client_error() || status == StatusCode::NOT_IMPLEMENTED => Code::InvalidArgument,
        _ => Code::Internal,
    };
    match element(document, "Message") {
        Some(message) => Status::new(code, format!("{name}: {message}")),
        None => Status::new(code, name),
    }
}

/// Returns the text of an element in one of this service's error documents.
fn element(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once('<')?;
    Some(unescape(text).ok()?.into_owned())
}
