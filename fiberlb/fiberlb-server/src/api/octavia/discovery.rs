//! Discovery endpoints: versions, providers, flavors and zones.

use axum::{
    extract::Path,
    http::{StatusCode, Uri},
};
use photon_projects::{keystone::Address, openstack::of_version};
use photon_runtime::Action;
use serde_json::{Map, json};

use super::{
    enums::{PROVIDER, undone},
    fault::Fault,
    request::{Answer, RequestContext},
};

/// The last minor version of Octavia's API whose fields are shown.
const MINOR: u32 = 27;
/// Kinds of Octavia's that are not there, by their paths and by their names in answers.
const NONE: [(&str, &str); 4] = [
    ("availabilityzoneprofiles", "availability_zone_profiles"),
    ("availabilityzones", "availability_zones"),
    ("flavorprofiles", "flavorprofiles"),
    ("flavors", "flavors"),
];

/// All minor versions. Clients use what the newest has.
pub(super) async fn versions(Address(address): Address) -> Answer {
    let url = format!("{address}/load-balancer/v2");
    let version = |minor: u32| {
        let status = if minor == MINOR { "CURRENT" } else { "SUPPORTED" };
        of_version(&format!("v2.{minor}"), status, &url)
    };
    Answer(StatusCode::OK, json!({ "versions": (0..=MINOR).map(version).collect::<Vec<_>>() }))
}

/// The version whose URL this is.
pub(super) async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path());
    Answer(StatusCode::OK, json!({ "version": of_version(&format!("v2.{MINOR}"), "CURRENT", &url) }))
}

pub(super) async fn providers(visit: RequestContext) -> Result<Answer, Fault> {
    visit.caller(Action::Read)?;
    let provider = json!({ "name": PROVIDER, "description": "FiberLB" });
    Ok(Answer(StatusCode::OK, json!({ "providers": [provider], "providers_links": [] })))
}

/// An empty list of a kind that Octavia has.
pub(super) async fn none(Path(kind): Path<String>, visit: RequestContext) -> Result<Answer, Fault> {
    visit.caller(Action::Read)?;
    let (_, name) =
        NONE.iter().find(|(path, _)| *path == kind).ok_or_else(|| Fault::missing("Path", &kind))?;
    let mut document = Map::new();
    document.insert((*name).to_owned(), json!([]));
    document.insert(format!("{name}_links"), json!([]));
    Ok(Answer(StatusCode::OK, document.into()))
}

/// Nothing of such a kind can be created.
pub(super) async fn refuse(Path(kind): Path<String>, visit: RequestContext) -> Fault {
    if let Err(fault) = visit.caller(Action::Write) {
        return fault;
    }
    match NONE.iter().any(|(path, _)| *path == kind) {
        true => undone(&kind),
        false => Fault::missing("Path", &kind),
    }
}

/// A path that is none of Octavia's.
pub(super) async fn nothing(uri: Uri) -> Fault {
    Fault::missing("Path", uri.path())
}
