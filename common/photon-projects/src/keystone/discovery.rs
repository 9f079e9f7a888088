//! Version discovery documents and response helpers.

use axum::{
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::{Address, Keystone, KeystoneError, Offer};
use crate::openstack;

/// The Keystone API version that current clients expect.
const VERSION: &str = "v3.14";

pub(super) fn json_response(code: StatusCode, document: &Value) -> Response {
    (code, [(CONTENT_TYPE, "application/json")], document.to_string()).into_response()
}

/// `GET /`: lists the API versions, with status 300 (Multiple Choices).
pub(super) async fn versions(State(keystone): State<Keystone>, Address(address): Address) -> Response {
    let service_versions = keystone.0.offers.iter().filter_map(|Offer { path, version, .. }| {
        let version = (*version)?;
        Some(openstack::version_document(version, "CURRENT", &format!("{address}{path}/{version}/")))
    });
    let versions: Vec<Value> = [identity_version(&address)].into_iter().chain(service_versions).collect();
    json_response(StatusCode::MULTIPLE_CHOICES, &json!({ "versions": { "values": versions } }))
}

/// `GET /v3`
pub(super) async fn version(Address(address): Address) -> Response {
    json_response(StatusCode::OK, &json!({ "version": identity_version(&address) }))
}

/// `POST /v2.0/tokens`
pub(super) async fn gone() -> KeystoneError {
    KeystoneError::new(StatusCode::GONE, "only version 3 of Keystone's API is supported; log in below /v3")
}

fn identity_version(address: &str) -> Value {
    let media_type = "application/vnd.openstack.identity-v3+json";
    json!({
        "id": VERSION,
        "status": "stable",
        "updated": "2020-04-07T00:00:00Z",
        "links": [{ "rel": "self", "href": format!("{address}/v3/") }],
        "media-types": [{ "base": "application/json", "type": media_type }],
    })
}

/// Formats a time as OpenStack APIs do, in UTC without a zone suffix: `2026-01-31T23:59:59`.
pub fn date(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1_000).unwrap_or_default();
    let timestamp = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let year = timestamp.year();
    let month = u8::from(timestamp.month());
    let day = timestamp.day();
    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}",
        timestamp.hour(),
        timestamp.minute(),
        timestamp.second()
    )
}
