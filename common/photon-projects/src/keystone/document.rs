//! Documents that say what there is, and in which version.

use axum::{
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::{Address, Keystone, Offer, Refusal};
use crate::openstack;

/// The version of Keystone's API that clients of today expect.
const VERSION: &str = "v3.14";

/// An answer in JSON.
pub(super) fn answer(code: StatusCode, document: &Value) -> Response {
    (code, [(CONTENT_TYPE, "application/json")], document.to_string()).into_response()
}

/// `GET /`: with 300, as there could be several.
pub(super) async fn versions(State(keystone): State<Keystone>, Address(address): Address) -> Response {
    let offered = keystone.0.offers.iter().filter_map(|Offer { path, version, .. }| {
        let version = (*version)?;
        Some(openstack::of_version(version, "CURRENT", &format!("{address}{path}/{version}/")))
    });
    let versions: Vec<Value> = [of_version(&address)].into_iter().chain(offered).collect();
    answer(StatusCode::MULTIPLE_CHOICES, &json!({ "versions": { "values": versions } }))
}

/// `GET /v3`
pub(super) async fn version(Address(address): Address) -> Response {
    answer(StatusCode::OK, &json!({ "version": of_version(&address) }))
}

/// `POST /v2.0/tokens`
pub(super) async fn gone() -> Refusal {
    Refusal::new(StatusCode::GONE, "only version 3 of Keystone's API is supported; log in below /v3")
}

fn of_version(address: &str) -> Value {
    let kind = "application/vnd.openstack.identity-v3+json";
    json!({
        "id": VERSION,
        "status": "stable",
        "updated": "2020-04-07T00:00:00Z",
        "links": [{ "rel": "self", "href": format!("{address}/v3/") }],
        "media-types": [{ "base": "application/json", "type": kind }],
    })
}

/// A time as OpenStack's APIs write it, in UTC and without saying so: `2026-01-31T23:59:59`.
pub fn date(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1_000).unwrap_or_default();
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}", at.hour(), at.minute(), at.second())
}
