//! `/v1/secrets` of Barbican's API, where Octavia's clients store a certificate before they name it at a listener.
//!
//! Behind each secret is a certificate of ours, or a part of one, of which [`containers`] make a whole, or a list of revoked ones. What is
//! none of these is refused.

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
    openstack::of_version,
};
use photon_runtime::Action;
use serde_json::{Map, Value, json};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{
    Octavia, containers,
    enums::undone,
    fault::Fault,
    fields::Fields,
    request::{Answer, RequestContext},
};
use crate::{
    api::Place,
    certificates::decode,
    editor::{DeleteCertificate, KeepSecret, Stored},
    metadata::{keys::Kind, records::CertificateRecord},
};

/// Where Barbican's API begins.
pub(super) const PATH: &str = "/key-manager";
/// It is below each of these: with the catalogue's path, and for who is told the port alone.
const BASES: [&str; 2] = ["/key-manager/v1", "/v1"];
/// Barbican's own.
const PAGE: usize = 10;
const PAGE_MAX: usize = 100;

pub(super) fn routes() -> Router<Octavia> {
    let root: Router<Octavia> =
        Router::new().route(PATH, get(versions)).route("/key-manager/", get(versions));
    BASES.iter().fold(root, |routes, base| routes.merge(below(base)))
}

/// Clients of Python's write a slash behind the path when they create something.
fn below(base: &str) -> Router<Octavia> {
    let at = |path: &str| format!("{base}/{path}");
    Router::new()
        .route(base, get(version))
        .route(&at(""), get(version))
        .route(&at("secrets"), get(list).post(create))
        .route(&at("secrets/"), get(list).post(create))
        .route(&at("secrets/{id}"), get(show).delete(delete))
        .route(&at("secrets/{id}/payload"), get(payload))
        .route(&at("containers"), get(containers::list).post(containers::create))
        .route(&at("containers/"), get(containers::list).post(containers::create))
        .route(&at("containers/{id}"), get(containers::show).delete(delete))
}

async fn versions(Address(address): Address) -> Answer {
    let version = of_version("v1", "stable", &format!("{address}{PATH}/v1/"));
    Answer(StatusCode::OK, json!({ "versions": [version] }))
}

async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path());
    Answer(StatusCode::OK, json!({ "version": of_version("v1", "stable", &url) }))
}

/// What clients call a certificate, whether it was a secret or a container. So a listener shows it as it was named there.
pub(super) fn reference(address: &str, id: &str) -> String {
    format!("{address}{PATH}/v1/secrets/{id}")
}

/// The id behind a reference, wherever that leads: a client may know us by another address.
pub(super) fn referred(field: &str, reference: &str) -> Result<Uuid, Fault> {
    let id = reference.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let malformed =
        |_error| Fault::value(field, reference, "It has to end with the id of a secret or container.");
    Uuid::try_parse(id).map_err(malformed)
}

impl Octavia {
    /// The certificates of the project of the login.
    pub(super) async fn certificates(
        &self,
        visit: &RequestContext,
    ) -> Result<Vec<Stored<CertificateRecord>>, Fault> {
        let project = self.home(visit, &visit.caller(Action::Read)?, "").await?;
        Ok(self.api.editor.objects(Kind::Certificate, &project).await?)
    }

    pub(super) async fn certificate(
        &self,
        visit: &RequestContext,
        id: &str,
    ) -> Result<Stored<CertificateRecord>, Fault> {
        let Place { project, id } =
            self.find(visit, &visit.caller(Action::Read)?, Kind::Certificate, id).await?;
        Ok(self.api.editor.object(Kind::Certificate, &project, id).await?)
    }
}

/// What secrets and containers have, for a client that thinks that we are at this address.
pub(super) fn common(stored: &Stored<CertificateRecord>) -> Value {
    let CertificateRecord { name, stamp, .. } = &stored.record;
    json!({
        "name": if name.is_empty() { Value::Null } else { name.as_str().into() },
        "status": "ACTIVE",
        "created": date(stamp.created_unix_ms),
        "updated": date(stamp.updated_unix_ms),
    })
}

fn shown(stored: &Stored<CertificateRecord>, address: &str) -> Value {
    let CertificateRecord { chain, sealed_key, .. } = &stored.record;
    let (kind, content) = match (chain.is_empty(), sealed_key.is_empty()) {
        (false, true) => ("certificate", "text/plain"),
        (true, false) => ("private", "text/plain"),
        // Lists of revoked certificates.
        (true, true) => ("opaque", "text/plain"),
        (false, false) => ("opaque", "application/octet-stream"),
    };
    let mut secret = common(stored);
    secret["secret_ref"] = reference(address, &stored.id.to_string()).into();
    secret["secret_type"] = kind.into();
    secret["content_types"] = json!({ "default": content });
    for unused in ["algorithm", "bit_length", "mode", "expiration"] {
        secret[unused] = Value::Null;
    }
    secret
}

/// A page of a list, as Barbican counts them.
pub(super) fn page(name: &str, items: Vec<Value>, visit: &RequestContext) -> Answer {
    let number = |name: &str| visit.query.get(name).and_then(|text| text.parse::<usize>().ok());
    let (offset, limit) = (number("offset").unwrap_or(0), number("limit").unwrap_or(PAGE).min(PAGE_MAX));
    let is_wanted = |item: &Value| visit.query.get("name").is_none_or(|name| item["name"] == name);
    let items: Vec<Value> = items.into_iter().filter(is_wanted).collect();
    let (total, next) = (items.len(), offset.saturating_add(limit));
    let items: Vec<Value> = items.into_iter().skip(offset).take(limit).collect();
    let mut document = Map::new();
    document.insert(name.to_owned(), items.into());
    document.insert("total".to_owned(), total.into());
    if limit > 0 && next < total {
        let others = visit.query.without(&["limit", "offset"]);
        let url = format!("{}?{others}limit={limit}&offset={next}", visit.url);
        document.insert("next".to_owned(), url.into());
    }
    Answer(StatusCode::OK, document.into())
}

async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let certificates = octavia.certificates(&visit).await?;
    let secrets = certificates.iter().filter(|stored| stored.record.parts.is_empty());
    let secrets = secrets.map(|stored| shown(stored, &visit.address)).collect();
    Ok(page("secrets", secrets, &visit))
}

async fn create(State(octavia): State<Octavia>, visit: RequestContext, body: Bytes) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let project = octavia.home(&visit, &caller, "").await?;
    let (name, file) = wanted(&body)?;
    let change = KeepSecret { name: &name, file: &file };
    let ((id, _), _) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let reference = reference(&visit.address, &id.to_string());
    Ok(Answer(StatusCode::CREATED, json!({ "secret_ref": reference })))
}

/// The name of a new secret, and the file that is in it.
fn wanted(body: &[u8]) -> Result<(String, Zeroizing<Vec<u8>>), Fault> {
    let mut fields = Fields::whole("secret", body)?;
    let payload = Zeroizing::new(fields.needed("payload")?);
    let file = match fields.said("payload_content_encoding")?.as_deref() {
        None => Zeroizing::new(payload.as_bytes().to_vec()),
        Some("base64") => {
            let malformed = || Fault::invalid("The payload is not valid base64.");
            decode(payload.as_bytes()).ok_or_else(malformed)?
        }
        Some(other) => return Err(Fault::value("payload_content_encoding", other, "It has to be base64.")),
    };
    if fields.said("expiration")?.is_some() {
        return Err(undone("expiration of a secret"));
    }
    Ok((fields.text("name")?.unwrap_or_default(), file))
}

async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let stored = octavia.certificate(&visit, &id).await?;
    Ok(Answer(StatusCode::OK, shown(&stored, &visit.address)))
}

/// What is in a secret, unless that is a private key.
async fn payload(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Response, Fault> {
    let CertificateRecord { chain, sealed_key, crl, .. } = octavia.certificate(&visit, &id).await?.record;
    if !sealed_key.is_empty() {
        let words = "A private key is never returned.".to_owned();
        return Err(Fault::Told(StatusCode::FORBIDDEN, words));
    }
    Ok(([(CONTENT_TYPE, "text/plain")], chain + &crl).into_response())
}

/// Deletes a secret or a container.
async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let Place { project, id } = octavia.find(&visit, &caller, Kind::Certificate, &id).await?;
    let change = DeleteCertificate { id, expected: Version::ABSENT };
    octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
