//! Signs and forwards S3 requests. Like the CLI, it uses session credentials obtained with the user's token.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, HttpBody as _},
    extract::{Extension, Path, Request},
    response::IntoResponse as _,
};
use http::{
    StatusCode, Uri,
    header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG},
};
use lightningstor_sigv4::{self as sigv4, Endpoint, Signer, encode_path, encode_value};
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::{sync::oneshot, time::timeout};
use tonic::Status;

use crate::{
    App, AppState,
    error::{ApiError, Result, invalid, json_response, parse_query, read_body},
    listener::ClientAddress,
    session::Session,
    upstream::Caller,
};

pub(crate) const DOWNLOAD_LINK_LIFETIME: Duration = Duration::from_secs(60);
/// Limits the lifetime of a key that could not be deleted, e.g. after a crash or token revocation. S3 checks
/// expiry at the start of a request.
const KEY_LIFETIME_S: u32 = 300;
const KEY_CALL_TIMEOUT: Duration = Duration::from_secs(20);
const KEY_RESPONSE_BYTES_MAX: usize = 64 << 10;
const FORWARDED_HEADERS: [&str; 5] =
    ["content-length", "content-type", "if-none-match", "x-amz-acl", "x-amz-checksum-sha256"];

/// The path is a query parameter, because browsers would resolve `..` in an object key.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Target {
    project: String,
    /// `BUCKET` or `BUCKET/KEY`.
    path: String,
    /// The query string, already percent-encoded.
    query: String,
}

/// The target of a one-time download link. Links are needed because a browser navigation cannot send the
/// session header.
#[derive(Clone)]
pub(crate) struct Download {
    session_id: String,
    target: Target,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Credentials {
    access_key: String,
    secret_key: String,
    session_token: Option<String>,
    endpoint: String,
    region: String,
    #[serde(skip)]
    _key: Option<TemporaryKey>,
}

/// An access key, for servers without sessions. Deleted when it is dropped.
struct TemporaryKey {
    app: Arc<App>,
    caller: Caller,
    response: Value,
}

pub(crate) async fn proxy(app: AppState, session: Session, request: Request) -> Result {
    let target = parse_query(request.uri())?;
    forward(&app, &session, &target, request).await
}

pub(crate) async fn create_download(app: AppState, session: Session, uri: Uri) -> Result {
    let download = Download { session_id: session.id, target: parse_query(&uri)? };
    let code = app.downloads.insert(session.caller.token.expose(), download)?;
    Ok(json_response(&json!({ "url": format!("/downloads/{code}") })))
}

pub(crate) async fn download(
    app: AppState,
    Extension(client): Extension<ClientAddress>,
    Path(code): Path<String>,
) -> Result {
    let link =
        app.downloads.take(&code).ok_or_else(|| Status::not_found("this link was used or has expired"))?;
    let session = app.sessions.admit(&link.session_id, client)?;
    forward(&app, &session, &link.target, Request::new(Body::empty())).await
}

async fn forward(app: &Arc<App>, session: &Session, target: &Target, request: Request) -> Result {
    let credentials = Credentials::obtain(app, session, &target.project, request.method().is_safe()).await?;
    let request = request.map(|body| if body.is_end_stream() { body } else { session.bind_body(body) });
    let request = credentials.sign(target, request)?;
    let (head, body) = app.upstream.send("lightningstor", request).await?.into_parts();
    let name = encode_value(target.path.rsplit('/').next().unwrap_or_default());
    let attachment_headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, &format!("attachment; filename*=UTF-8''{name}")),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    ];
    let mut response = (head.status, attachment_headers, session.bind_body(body)).into_response();
    for name in [CONTENT_LENGTH, ETAG] {
        response.headers_mut().extend(head.headers.get(&name).map(|value| (name.clone(), value.clone())));
    }
    Ok(response)
}

impl TemporaryKey {
    /// Creates the key in a task, so that it is deleted even if the browser disconnects during the call.
    async fn create(app: &Arc<App>, session: &Session, project: &str, is_read_only: bool) -> Result<Self> {
        let request = json!({ "project": project, "is_read_only": is_read_only, "comment": "web console, for one request" });
        let tasks = &app.tasks;
        let app = Arc::clone(app);
        let caller = session.caller.clone();
        let (sender, key) = oneshot::channel();
        tasks.spawn("console key creation", async move {
            let response = create_key(&app, &caller, &request).await;
            drop(sender.send(response.map(|response| Self { app, caller, response })));
        });
        key.await.map_err(|_closed| Status::unavailable("the console is shutting down"))?
    }

    fn field(&self, pointer: &str) -> &str {
        self.response.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }
}

impl Credentials {
    async fn obtain(app: &Arc<App>, session: &Session, project: &str, is_read_only: bool) -> Result<Self> {
        let request =
            json!({ "project": project, "is_read_only": is_read_only, "lifetime_s": KEY_LIFETIME_S });
        match call(app, &session.caller, "Sessions/CreateSession", &request).await {
            // During a rolling upgrade, the service may not have sessions yet.
            Err(ApiError::Upstream(StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED, _)) => {
                let key = TemporaryKey::create(app, session, project, is_read_only).await?;
                let credentials = Self::deserialize(&key.response).map_err(invalid)?;
                Ok(Self { access_key: key.field("/key/id").to_owned(), _key: Some(key), ..credentials })
            }
            response => Self::deserialize(&response?).map_err(invalid),
        }
    }

    fn sign(&self, target: &Target, request: Request) -> Result<Request> {
        let (head, body) = request.into_parts();
        let endpoint = &self.endpoint;
        let path = encode_path(&format!("/{}", target.path));
        let mut headers = vec![("host", endpoint.split_once("://").unwrap_or_default().1.as_bytes())];
        headers.extend(
            FORWARDED_HEADERS.into_iter().filter_map(|name| Some((name, head.headers.get(name)?.as_bytes()))),
        );
        let signer = Signer {
            access_key: &self.access_key,
            secret_key: &self.secret_key,
            session_token: self.session_token.as_deref(),
            endpoint: &Endpoint::s3(&self.region),
            now: OffsetDateTime::now_utc(),
        };
        let unsigned = sigv4::Request {
            method: head.method.as_str(),
            path: &path,
            query: &target.query,
            headers: &headers,
        };
        let signature = signer.sign_headers(&unsigned, "UNSIGNED-PAYLOAD").map_err(invalid)?;
        let mut signed =
            Request::builder().method(&head.method).uri(format!("{endpoint}{path}?{}", target.query));
        for (name, value) in
            headers.into_iter().chain(signature.iter().map(|(name, value)| (*name, value.as_bytes())))
        {
            signed = signed.header(name, value);
        }
        signed.body(body).map_err(invalid)
    }
}

impl Drop for TemporaryKey {
    fn drop(&mut self) {
        let app = Arc::clone(&self.app);
        let caller = self.caller.clone();
        let id = self.field("/key/id").to_owned();
        self.app.tasks.spawn("console key deletion", async move {
            if let Err(error) = call(&app, &caller, "AccessKeys/DeleteAccessKey", &json!({ "id": id })).await
            {
                tracing::warn!(id, ?error, "cannot delete a temporary access key");
            }
        });
    }
}

async fn create_key(app: &App, caller: &Caller, request: &Value) -> Result<Value> {
    let mut expiring = request.clone();
    expiring["lifetime_s"] = KEY_LIFETIME_S.into();
    match call(app, caller, "AccessKeys/CreateScopedAccessKey", &expiring).await {
        // During a rolling upgrade, the service may not have expiring keys yet.
        Err(ApiError::Upstream(StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED, _)) => {
            call(app, caller, "AccessKeys/CreateAccessKey", request).await
        }
        response => response,
    }
}

async fn call(app: &App, caller: &Caller, method: &str, request: &Value) -> Result<Value> {
    let rpc = format!("photon.lightningstor.v1.{method}");
    let response =
        timeout(KEY_CALL_TIMEOUT, app.upstream.call(caller, &rpc, None, request.to_string().into())).await;
    let (head, body) =
        response.map_err(|_elapsed| Status::unavailable("lightningstor does not answer"))??.into_parts();
    let bytes = read_body(body, KEY_RESPONSE_BYTES_MAX).await?;
    let value = serde_json::from_slice(&bytes).map_err(invalid)?;
    if head.status.is_success() { Ok(value) } else { Err(ApiError::Upstream(head.status, value)) }
}
