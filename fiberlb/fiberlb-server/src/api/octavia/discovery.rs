//! Discovery endpoints: versions, providers, flavors and zones.

use axum::{
    extract::Path,
    http::{StatusCode, Uri},
};
use photon_projects::{keystone::Address, openstack::version_document};
use photon_runtime::Action;
use serde_json::{Map, json};

use super::{
    enums::{PROVIDER, unsupported_option},
    fault::Fault,
    request::{Answer, RequestContext},
};

/// The newest minor version of Octavia's API whose fields appear in responses.
const MINOR: u32 = 27;
/// The resource kinds that FiberLB lacks, as (path segment, key in responses).
const UNSUPPORTED_KINDS: [(&str, &str); 4] = [
    ("availabilityzoneprofiles", "availability_zone_profiles"),
    ("availabilityzones", "availability_zones"),
    ("flavorprofiles", "flavorprofiles"),
    ("flavors", "flavors"),
];

/// Lists all minor versions. Clients use the features of the newest.
pub(super) async fn versions(Address(address): Address) -> Answer {
    let url = format!("{address}/load-balancer/v2");
    let version = |minor: u32| {
        let status = if minor == MINOR { "CURRENT" } else { "SUPPORTED" };
        version_document(&format!("v2.{minor}"), status, &url)
    };
    Answer(StatusCode::OK, json!({ "versions": (0..=MINOR).map(version).collect::<Vec<_>>() }))
}

/// Describes the API version served at the request's URL.
pub(super) async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path());
    Answer(StatusCode::OK, json!({ "version": version_document(&format!("v2.{MINOR}"), "CURRENT", &url) }))
}

pub(super) async fn providers(context: RequestContext) -> Result<Answer, Fault> {
    context.caller(Action::Read)?;
    let provider = json!({ "name": PROVIDER, "description": "FiberLB" });
    Ok(Answer(StatusCode::OK, json!({ "providers": [provider], "providers_links": [] })))
}

/// Returns an empty list for an unsupported resource kind.
pub(super) async fn list_unsupported(
    Path(kind): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    context.caller(Action::Read)?;
    let (_, name) = UNSUPPORTED_KINDS
        .iter()
        .find(|(path, _)| *path == kind)
        .ok_or_else(|| Fault::not_found("Path", &kind))?;
    let mut document = Map::new();
    document.insert((*name).to_owned(), json!([]));
    document.insert(format!("{name}_links"), json!([]));
    Ok(Answer(StatusCode::OK, document.into()))
}

/// Rejects the creation of a resource of an unsupported kind.
pub(super) async fn create_unsupported(Path(kind): Path<String>, context: RequestContext) -> Fault {
    if let Err(fault) = context.caller(Action::Write) {
        return fault;
    }
    match UNSUPPORTED_KINDS.iter().any(|(path, _)| *path == kind) {
        true => unsupported_option(&kind),
        false => Fault::not_found("Path", &kind),
    }
}

/// The fallback handler for unknown paths.
pub(super) async fn not_found(uri: Uri) -> Fault {
    Fault::not_found("Path", uri.path())
}
