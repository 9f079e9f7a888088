//! Neutron's discovery documents: versions, resources and extensions.

use axum::{
    extract::Path,
    http::{StatusCode, Uri},
};
use photon_projects::{
    keystone::Address,
    openstack::{Answer, one, version_document},
};
use photon_runtime::Action;
use serde_json::{Value, json};

use super::{RESOURCE_NAMES, fault::Fault, filters, request::RequestContext};
use crate::api::Caller;

const VERSION: &str = "v2.0";
/// When the list of extensions last changed.
const UPDATED: &str = "2026-12-23T00:00:00Z";

/// The aliases and descriptions of the supported extensions. List only fully implemented ones, because
/// clients and test suites enable features based on this list.
const EXTENSIONS: [(&str, &str); 38] = [
    ("address-group", "Address groups for security group rules"),
    ("agent", "Nodes as agents"),
    ("allowed-address-pairs", "Additional source addresses of a port"),
    ("availability_zone", "Availability zones of nodes"),
    ("binding", "Port bindings"),
    ("dns-integration", "DNS names of ports and DNS domains of networks"),
    ("empty-string-filtering", "Filtering by empty fields"),
    ("ext-gw-mode", "Routers with and without source NAT"),
    ("external-net", "External networks"),
    ("extraroute", "Routes of routers"),
    ("extraroute-atomic", "Adding and removing single routes"),
    ("filter-validation", "Unknown filters are rejected"),
    ("ip-substring-filtering", "Filtering ports by address substring"),
    ("net-mtu", "Network MTU"),
    ("net-mtu-writable", "Setting the MTU of a network"),
    ("network_availability_zone", "Zones of networks"),
    ("pagination", "Pagination of lists"),
    ("port-security", "Port security against address spoofing"),
    ("port-security-groups-filtering", "Filtering ports by security group"),
    ("project-id", "Projects are called project_id"),
    ("provider", "Provider network attributes"),
    ("quota-check-limit", "Quotas below current usage are rejected"),
    ("quota_details", "Quota usage of projects"),
    ("quotas", "Project quotas"),
    ("revision-if-match", "Updates conditional on a revision"),
    ("router", "Routers and floating IPs"),
    ("router_availability_zone", "Zones of routers"),
    ("security-group", "Security groups"),
    ("security-groups-normalized-cidr", "Normalized CIDRs in rules"),
    ("security-groups-remote-address-group", "Rules that refer to address groups"),
    ("sorting", "Sorting of lists"),
    ("standard-attr-description", "Descriptions"),
    ("standard-attr-revisions", "Revision numbers"),
    ("standard-attr-tag", "Tags"),
    ("standard-attr-timestamp", "Creation and update timestamps"),
    ("subnet-external-network", "Subnets show whether their network is external"),
    // The alias that Neutron's tests use for network tags.
    ("tag", "Tags of networks"),
    ("tag-ports-during-bulk-creation", "Ports that are created with tags"),
];

/// `/`: all versions.
pub(super) async fn versions(Address(address): Address) -> Answer {
    let version = version_document(VERSION, "CURRENT", &format!("{address}/network/{VERSION}/"));
    Answer(StatusCode::OK, json!({ "versions": [version] }))
}

/// `/v2.0`: the resource types and their URLs.
pub(super) async fn version(Address(address): Address, uri: Uri) -> Answer {
    let url = format!("{address}{}", uri.path().trim_end_matches('/'));
    let describe = |(singular, plural): (&str, &str)| {
        let links = json!([{ "rel": "self", "href": format!("{url}/{}", plural.replace('_', "-")) }]);
        json!({ "name": singular, "collection": plural, "links": links })
    };
    Answer(StatusCode::OK, json!({ "resources": RESOURCE_NAMES.map(describe) }))
}

fn extension((alias, description): (&str, &str)) -> Value {
    json!({ "alias": alias, "name": alias, "description": description, "updated": UPDATED, "links": [] })
}

pub(super) async fn extensions(context: RequestContext) -> Result<Answer, Fault> {
    Caller::admit(&context.request(()), Action::Read)?;
    let extensions = EXTENSIONS.map(extension).to_vec();
    filters::list("extensions", extensions, &extension(("", "")), (&context.url, &context.query))
}

pub(super) async fn show_extension(
    Path(alias): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    Caller::admit(&context.request(()), Action::Read)?;
    let entry = EXTENSIONS.into_iter().find(|(candidate, _)| *candidate == alias);
    let entry = entry.ok_or_else(|| Fault::not_found("HTTPNotFound", &format!("Extension {alias}")))?;
    Ok(one("extension", extension(entry), &context.query))
}

/// The fallback for unknown paths, including those of unsupported extensions.
pub(super) async fn not_found() -> Fault {
    Fault::not_found("HTTPNotFound", "The resource")
}
