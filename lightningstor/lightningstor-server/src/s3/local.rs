//! Runs an S3 request whose caller the control API has authenticated.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use lightningstor_sigv4::AuthType;
use quick_xml::escape::unescape;
use time::OffsetDateTime;
use tonic::{Code, Status};

use super::{
    Identity, S3, XML_BYTES_MAX,
    identity::{Signature, SignatureVersion},
    names, normalize,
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
        request: Request<Bytes>,
    ) -> Result<(), Status> {
        let signature = Signature { is_operator, ..unsigned(owner, session_id) };
        let mut response = self.call_as(signature, request).await?;
        if response.status().is_success() {
            return Ok(());
        }
        let document = response.body_mut().store_all_limited(XML_BYTES_MAX).await.unwrap_or_default();
        Err(error_status(response.status(), &String::from_utf8_lossy(&document)))
    }

    /// Runs a read with the rights of a read-only key. An S3 error is a response.
    pub(crate) async fn read_as(
        &self,
        owner: Owner,
        key_name: String,
        request: Request<Bytes>,
    ) -> Result<Response<s3s::Body>, Status> {
        let (mut parts, body) = request.into_parts();
        normalize::strip(&mut parts, Some(0)).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let request = Request::from_parts(parts, body);
        self.call_as(Signature { is_read_only: true, ..unsigned(owner, key_name) }, request).await
    }

    async fn call_as(
        &self,
        signature: Signature,
        mut request: Request<Bytes>,
    ) -> Result<Response<s3s::Body>, Status> {
        request.extensions_mut().insert(Identity::from(signature));
        let result = match names::check(request.uri().path()) {
            Ok(()) => Box::pin(self.call_codec(request.map(s3s::Body::from), Outcome::default())).await,
            Err(error) => Err(error),
        };
        result.or_else(s3s::S3Error::to_http_response).map_err(|error| Status::internal(error.to_string()))
    }
}

/// The identity of a member's read-write key, for a request that has no signature.
fn unsigned(owner: Owner, access_key: String) -> Signature {
    Signature {
        owner: Arc::new(owner),
        is_read_only: false,
        is_operator: false,
        scope: None,
        access_key,
        version: SignatureVersion::V4,
        auth_type: AuthType::Header,
        signed_at: OffsetDateTime::now_utc(),
        payload: "UNSIGNED-PAYLOAD".to_owned(),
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
