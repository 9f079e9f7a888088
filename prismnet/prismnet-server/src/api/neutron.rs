//! Neutron's v2.0 REST API, so that `openstack network`, Terraform, gophercloud and others work with PrismNET
//! unchanged.
//!
//! Each request is translated into gRPC API calls on behalf of its sender, so no rule is implemented twice.
//! [`resource`] has the generic handlers. Each resource type has a module that parses and renders it.
//!
//! # Differences from Neutron
//! - Each node appears as one agent, which covers the roles of Neutron's several agents.
//! - Routers are always distributed, and there is one availability zone.
//! - Unsupported extensions are not listed in `documents`, and their attributes are rejected.

mod address_groups;
mod agents;
mod dns;
mod documents;
mod fault;
mod fields;
mod filters;
mod floating_ips;
mod groups;
mod networks;
mod ports;
mod protocols;
mod quotas;
mod request;
mod resource;
mod routers;
mod rules;
mod subnets;
mod tags;
mod views;

use axum::{
    Router,
    routing::{get, put},
};
use photon_projects::keystone::{Keystone, Offer};
use prismnet_proto::v1::{self, AddressGroup, FloatingIp, Network, Port, Rule, SecurityGroup, Subnet};

use self::resource::Resource;
use super::Api;

/// The entries for Keystone's service catalogue.
pub(crate) const CATALOG_ENTRIES: [Offer; 1] =
    [Offer { kind: "network", path: "/network", version: Some("v2.0") }];

/// The API's path prefixes: the one in the catalogue, and one for clients configured with only a host and
/// port.
const BASE_PATHS: [&str; 2] = ["/network/v2.0", "/v2.0"];

/// The singular and plural name of each resource type.
const RESOURCE_NAMES: [(&str, &str); 8] = [
    (Network::SINGULAR, Network::PLURAL),
    (Subnet::SINGULAR, Subnet::PLURAL),
    (Port::SINGULAR, Port::PLURAL),
    (SecurityGroup::SINGULAR, SecurityGroup::PLURAL),
    (Rule::SINGULAR, Rule::PLURAL),
    (AddressGroup::SINGULAR, AddressGroup::PLURAL),
    (v1::Router::SINGULAR, v1::Router::PLURAL),
    (FloatingIp::SINGULAR, FloatingIp::PLURAL),
];

/// The state shared by the Neutron handlers.
#[derive(Debug, Clone)]
pub(crate) struct Neutron {
    api: Api,
    keystone: Keystone,
    /// Requests in flight, by project.
    requests: photon_runtime::Budget,
}

impl Neutron {
    pub(crate) fn new(api: &Api, keystone: Keystone) -> Self {
        let api = Api { editor: api.editor.as_neutron(), ..api.clone() };
        Self { api, keystone, requests: Default::default() }
    }

    /// Returns all routes of the Neutron listener, including Keystone's.
    pub(crate) fn routes(self) -> Router {
        let keystone = self.keystone.routes();
        let routes: Router<Self> =
            BASE_PATHS.iter().fold(Router::new(), |routes, base| routes.merge(routes_under(base)));
        let routes = routes
            .route("/network", get(documents::versions))
            .route("/network/", get(documents::versions))
            .fallback(documents::not_found)
            .with_state(self)
            .merge(keystone);
        photon_projects::openstack::audited_as("neutron", routes)
    }
}

fn routes_under(base: &str) -> Router<Neutron> {
    let full_path = |path: &str| format!("{base}/{path}");
    Router::new()
        .route(base, get(documents::version))
        .route(&full_path(""), get(documents::version))
        .merge(crud_and_tag_routes::<Network>(base))
        .merge(crud_and_tag_routes::<Subnet>(base))
        .merge(crud_and_tag_routes::<Port>(base))
        .merge(crud_and_tag_routes::<SecurityGroup>(base))
        .merge(crud_and_tag_routes::<v1::Router>(base))
        .merge(crud_and_tag_routes::<FloatingIp>(base))
        .merge(crud_routes::<Rule>(base))
        .merge(crud_routes::<AddressGroup>(base))
        .route(&full_path("address-groups/{id}/add_addresses"), put(address_groups::add))
        .route(&full_path("address-groups/{id}/remove_addresses"), put(address_groups::remove))
        .route(&full_path("routers/{id}/add_router_interface"), put(routers::add_interface))
        .route(&full_path("routers/{id}/remove_router_interface"), put(routers::remove_interface))
        .route(&full_path("routers/{id}/add_extraroutes"), put(routers::add_extra_routes))
        .route(&full_path("routers/{id}/remove_extraroutes"), put(routers::remove_extra_routes))
        .route(&full_path("quotas"), get(quotas::list))
        .route(&full_path("quotas/{project}"), get(quotas::show).put(quotas::update).delete(quotas::reset))
        .route(&full_path("quotas/{project}/default"), get(quotas::default))
        .route(&full_path("quotas/{project}/details"), get(quotas::details))
        // Current clients still use the `.json` suffix here.
        .route(&full_path("quotas/{project}/details.json"), get(quotas::details))
        .route(&full_path("extensions"), get(documents::extensions))
        .route(&full_path("extensions/{alias}"), get(documents::show_extension))
        .route(&full_path("agents"), get(agents::list))
        .route(&full_path("agents/{id}"), get(agents::show).delete(agents::delete))
        .route(&full_path("availability_zones"), get(agents::zones))
}

/// Returns a collection's path. Paths use hyphens where JSON keys use underscores.
fn collection_path<R: Resource>(base: &str) -> String {
    format!("{base}/{}", R::PLURAL.replace('_', "-"))
}

fn crud_routes<R: Resource>(base: &str) -> Router<Neutron> {
    let collection = collection_path::<R>(base);
    Router::new().route(&collection, get(resource::list::<R>).post(resource::create::<R>)).route(
        &format!("{collection}/{{id}}"),
        get(resource::show::<R>).put(resource::update::<R>).delete(resource::delete::<R>),
    )
}

fn crud_and_tag_routes<R: Resource>(base: &str) -> Router<Neutron> {
    let tags = format!("{}/{{id}}/tags", collection_path::<R>(base));
    crud_routes::<R>(base)
        .route(&tags, get(tags::list::<R>).put(tags::replace::<R>).delete(tags::clear::<R>))
        .route(&format!("{tags}/{{tag}}"), get(tags::show::<R>).put(tags::add::<R>).delete(tags::remove::<R>))
}

#[cfg(test)]
mod tests;
