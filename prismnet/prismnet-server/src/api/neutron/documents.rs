//! What there is of Neutron's API: its versions, its kinds of things, and its extensions.

use axum::{
    extract::Path,
    http::{StatusCode, Uri},
};
use photon_projects::{
    keystone::Address,
    openstack::{Answer, of_version, one},
};
use photon_runtime::Action;
use serde_json::{Value, json};

use super::{ALL, fault::Fault, filters, visit::Visit};
use crate::api::Caller;

const VERSION: &str = "v2.0";
/// When the list of extensions was last another one.
const UPDATED: &str = "2026-12-23T00:00:00Z";

/// The extensions that are there, by their aliases, and what they are about. Clients and tests do more where they find one, so nothing may
/// stand here that is not all there.
const EXTENSIONS: [(&str, &str); 38] = [
    ("address-group", "Groups of addresses that rules name"),
    ("agent", "The machines"),
    ("allowed-address-pairs", "Addresses that a port may send from besides its own"),
    ("availability_zone", "Zones of machines"),
    ("binding", "Where ports are plugged in"),
    ("dns-integration", "Names of ports, and zones of networks"),
    ("empty-string-filtering", "Lists of what has an empty field"),
    ("ext-gw-mode", "Routers with and without source NAT"),
    ("external-net", "Networks that lead outside"),
    ("extraroute", "Routes of routers"),
    ("extraroute-atomic", "Routes that come and go one by one"),
    ("filter-validation", "Filters that are not known are refused"),
    ("ip-substring-filtering", "Lists of ports by parts of their addresses"),
    ("net-mtu", "The largest packets of a network"),
    ("net-mtu-writable", "Networks whose largest packets are told"),
    ("network_availability_zone", "Zones of networks"),
    ("pagination", "Lists in pages"),
    ("port-security", "Ports that only send from their own addresses"),
    ("port-security-groups-filtering", "Lists of ports by their security groups"),
    ("project-id", "Projects are called project_id"),
    ("provider", "What networks are to the machines"),
    ("quota-check-limit", "Limits that are refused where more is there already"),
    ("quota_details", "How much projects have"),
    ("quotas", "How much projects may have"),
    ("revision-if-match", "Changes of one revision alone"),
    ("router", "Routers and floating IPs"),
    ("router_availability_zone", "Zones of routers"),
    ("security-group", "Who may send what to whom"),
    ("security-groups-normalized-cidr", "Addresses in rules as they count"),
    ("security-groups-remote-address-group", "Rules about groups of addresses"),
    ("sorting", "Lists in an order"),
    ("standard-attr-description", "Descriptions"),
    ("standard-attr-revisions", "Numbers of revisions"),
    ("standard-attr-tag", "Tags"),
    ("standard-attr-timestamp", "When things were created and changed"),
    ("subnet-external-network", "Subnets say whether they lead outside"),
    // What tests of Neutron's call the tags of networks.
    ("tag", "Tags of networks"),
    ("tag-ports-during-bulk-creation", "Ports that are created with tags"),
];

/// `/`: all versions.
pub(super) async fn versions(Address(address): Address) -> Answer {
    let version = of_version(VERSION, "CURRENT", &format!("{address}/network/{VERSION}/"));
    Answer(StatusCode::OK, json!({ "versions": [version] }))
}

/// `/v2.0`: the kinds of things, and where they are.
pub(super) async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path().trim_end_matches('/'));
    let kind = |(one, all): (&str, &str)| {
        let links = json!([{ "rel": "self", "href": format!("{url}/{}", all.replace('_', "-")) }]);
        json!({ "name": one, "collection": all, "links": links })
    };
    Answer(StatusCode::OK, json!({ "resources": ALL.map(kind) }))
}

fn extension((alias, description): (&str, &str)) -> Value {
    json!({ "alias": alias, "name": alias, "description": description, "updated": UPDATED, "links": [] })
}

pub(super) async fn extensions(visit: Visit) -> Result<Answer, Fault> {
    Caller::admit(&visit.request(()), Action::Read)?;
    let extensions = EXTENSIONS.map(extension).to_vec();
    filters::list("extensions", extensions, &extension(("", "")), (&visit.url, &visit.query))
}

pub(super) async fn one_extension(Path(alias): Path<String>, visit: Visit) -> Result<Answer, Fault> {
    Caller::admit(&visit.request(()), Action::Read)?;
    let found = EXTENSIONS.into_iter().find(|(own, _)| *own == alias);
    let found = found.ok_or_else(|| Fault::missing("HTTPNotFound", &format!("Extension {alias}")))?;
    Ok(one("extension", extension(found), &visit.query))
}

/// A path that is none of Neutron's, or of an extension that is not there.
pub(super) async fn nothing() -> Fault {
    Fault::missing("HTTPNotFound", "The resource")
}
