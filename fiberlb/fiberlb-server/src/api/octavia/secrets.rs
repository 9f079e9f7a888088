//! Barbican's `/v1/secrets`, where Octavia clients store a certificate before referencing it from a listener.
//!
//! A secret is a FiberLB certificate, a part of one that [`containers`] assemble, or a certificate revocation
//! list. Any other content is rejected.

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::get,
};
use metadata_store::Version;
use photon_projects::{
    keystone::{Address, date},
    openstack::version_document,
};
use photon_runtime::Action;
use serde_json::{Map, Value, json};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{
    Octavia, containers,
    enums::unsupported_option,
    fault::Fault,
    fields::Fields,
    request::{Answer, RequestContext},
};
use crate::{
    api::ResourceRef,
    certificates::decode_base64,
    editor::{DeleteCertificate, StoreSecret, Stored},
    metadata::{keys::Kind, records::CertificateRecord},
};

/// The path prefix of Barbican's API.
pub(super) const PATH: &str = "/key-manager";
/// The base paths: with the catalog's prefix and, for clients configured with only the port, without it.
const BASES: [&str; 2] = ["/key-manager/v1", "/v1"];
/// Barbican's default page size.
const PAGE_SIZE_DEFAULT: usize = 10;
const PAGE_SIZE_MAX: usize = 100;

pub(super) fn routes() -> Router<Octavia> {
    let root: Router<Octavia> =
        Router::new().route(PATH, get(versions)).route("/key-manager/", get(versions));
    BASES.iter().fold(root, |routes, base| routes.merge(routes_under(base)))
}

/// Returns Barbican's routes under `base`. Python clients add a trailing slash when they create a resource.
fn routes_under(base: &str) -> Router<Octavia> {
    let under_base = |path: &str| format!("{base}/{path}");
    Router::new()
        .route(base, get(version))
        .route(&under_base(""), get(version))
        .route(&under_base("secrets"), get(list).post(create))
        .route(&under_base("secrets/"), get(list).post(create))
        .route(&under_base("secrets/{id}"), get(show).delete(delete))
        .route(&under_base("secrets/{id}/payload"), get(payload))
        .route(&under_base("containers"), get(containers::list).post(containers::create))
        .route(&under_base("containers/"), get(containers::list).post(containers::create))
        .route(&under_base("containers/{id}"), get(containers::show).delete(delete))
}

async fn versions(Address(address): Address) -> Answer {
    let version = version_document("v1", "stable", &format!("{address}{PATH}/v1/"));
    Answer(StatusCode::OK, json!({ "versions": [version] }))
}

async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path());
    Answer(StatusCode::OK, json!({ "version": version_document("v1", "stable", &url) }))
}

/// Returns the reference URL of a certificate. Secrets and containers share one form, so a listener echoes
/// the reference that the client gave it.
pub(super) fn reference(address: &str, id: &str) -> String {
    format!("{address}{PATH}/v1/secrets/{id}")
}

/// Extracts the id from a reference URL. The rest is ignored, because the client may reach this server by
/// another address.
pub(super) fn parse_reference(field: &str, reference: &str) -> Result<Uuid, Fault> {
    let id = reference.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let malformed =
        |_error| Fault::invalid_value(field, reference, "It must end with the id of a secret or container.");
    Uuid::try_parse(id).map_err(malformed)
}

impl Octavia {
    /// Lists the certificates in the login's project.
    pub(super) async fn certificates(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<Stored<CertificateRecord>>, Fault> {
        let project = self.resolve_project(context, &context.caller(Action::Read)?, "").await?;
        Ok(self.api.editor.objects(Kind::Certificate, &project).await?)
    }

    pub(super) async fn certificate(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<Stored<CertificateRecord>, Fault> {
        let ResourceRef { project, id } =
            self.find(context, &context.caller(Action::Read)?, Kind::Certificate, id).await?;
        Ok(self.api.editor.object(Kind::Certificate, &project, id).await?)
    }
}

/// Renders the fields that secrets and containers share.
pub(super) fn common_fields(stored: &Stored<CertificateRecord>) -> Value {
    let CertificateRecord { name, stamp, .. } = &stored.record;
    json!({
        "name": if name.is_empty() { Value::Null } else { name.as_str().into() },
        "status": "ACTIVE",
        "created": date(stamp.created_unix_ms),
        "updated": date(stamp.updated_unix_ms),
    })
}

fn render_secret(stored: &Stored<CertificateRecord>, address: &str) -> Value {
    let CertificateRecord { chain, sealed_key, .. } = &stored.record;
    let (kind, content_type) = match (chain.is_empty(), sealed_key.is_empty()) {
        (false, true) => ("certificate", "text/plain"),
        (true, false) => ("private", "text/plain"),
        // A certificate revocation list.
        (true, true) => ("opaque", "text/plain"),
        (false, false) => ("opaque", "application/octet-stream"),
    };
    let mut secret = common_fields(stored);
    secret["secret_ref"] = reference(address, &stored.id.to_string()).into();
    secret["secret_type"] = kind.into();
    secret["content_types"] = json!({ "default": content_type });
    for unused in ["algorithm", "bit_length", "mode", "expiration"] {
        secret[unused] = Value::Null;
    }
    secret
}

/// Builds one page of a list response, with Barbican's `offset` and `limit` pagination.
pub(super) fn page(name: &str, items: Vec<Value>, context: &RequestContext) -> Answer {
    let number = |name: &str| context.query.get(name).and_then(|text| text.parse::<usize>().ok());
    let offset = number("offset").unwrap_or(0);
    let limit = number("limit").unwrap_or(PAGE_SIZE_DEFAULT).min(PAGE_SIZE_MAX);
    let matches_name = |item: &Value| context.query.get("name").is_none_or(|name| item["name"] == name);
    let items: Vec<Value> = items.into_iter().filter(matches_name).collect();
    let total = items.len();
    let next = offset.saturating_add(limit);
    let items: Vec<Value> = items.into_iter().skip(offset).take(limit).collect();
    let mut document = Map::new();
    document.insert(name.to_owned(), items.into());
    document.insert("total".to_owned(), total.into());
    if limit > 0 && next < total {
        let other_params = context.query.without(&["limit", "offset"]);
        let url = format!("{}?{other_params}limit={limit}&offset={next}", context.url);
        document.insert("next".to_owned(), url.into());
    }
    Answer(StatusCode::OK, document.into())
}

async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let certificates = octavia.certificates(&context).await?;
    let secrets = certificates.iter().filter(|stored| stored.record.parts.is_empty());
    let secrets = secrets.map(|stored| render_secret(stored, &context.address)).collect();
    Ok(page("secrets", secrets, &context))
}

async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let project = octavia.resolve_project(&context, &caller, "").await?;
    let (name, file) = parse_secret(&body)?;
    let change = StoreSecret { name: &name, file: &file };
    let ((id, _), _) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let reference = reference(&context.address, &id.to_string());
    Ok(Answer(StatusCode::CREATED, json!({ "secret_ref": reference })))
}

/// Parses a request to create a secret. Returns the name and the decoded payload.
fn parse_secret(body: &[u8]) -> Result<(String, Zeroizing<Vec<u8>>), Fault> {
    let mut fields = Fields::whole("secret", body)?;
    let payload = Zeroizing::new(fields.required_text("payload")?);
    let file = match fields.non_empty_text("payload_content_encoding")?.as_deref() {
        None => Zeroizing::new(payload.as_bytes().to_vec()),
        Some("base64") => {
            let malformed = || Fault::invalid("The payload is not valid base64.");
            decode_base64(payload.as_bytes()).ok_or_else(malformed)?
        }
        Some(other) => {
            return Err(Fault::invalid_value("payload_content_encoding", other, "It must be base64."));
        }
    };
    if fields.non_empty_text("expiration")?.is_some() {
        return Err(unsupported_option("expiration of a secret"));
    }
    Ok((fields.text("name")?.unwrap_or_default(), file))
}

async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let stored = octavia.certificate(&context, &id).await?;
    Ok(Answer(StatusCode::OK, render_secret(&stored, &context.address)))
}

/// Returns a secret's payload, unless it contains a private key.
async fn payload(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Response, Fault> {
    let CertificateRecord { chain, sealed_key, crl, .. } = octavia.certificate(&context, &id).await?.record;
    if !sealed_key.is_empty() {
        let message = "A private key is never returned.".to_owned();
        return Err(Fault::Octavia(StatusCode::FORBIDDEN, message));
    }
    Ok(([(CONTENT_TYPE, "text/plain")], chain + &crl).into_response())
}

/// Deletes a secret or a container.
async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Certificate, &id).await?;
    let change = DeleteCertificate { id, expected: Version::ABSENT };
    octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
