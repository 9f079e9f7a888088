//! Neutron's v2.0 REST API, so that `openstack network`, Terraform, gophercloud and others work with PrismNET unchanged.
//!
//! It is a translation: each request becomes calls of the gRPC API, in the name of whoever has sent it, and goes the same way. So no rule stands
//! twice. [`resource`] has what is the same for all kinds of things. How one kind is read and shown is in a module that is called like it.
//!
//! # What is different
//! - A machine is one agent, which does what Neutron has several for.
//! - Routers are on all machines, and networks in one zone.
//! - What an extension of Neutron's has that is not there, is refused, and the extension is not listed in `documents`.

mod address_groups;
mod documents;
mod fault;
mod fields;
mod filters;
mod floating_ips;
mod groups;
mod machines;
mod names;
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

/// What clients find in the catalogue.
pub(crate) const OFFERS: [Offer; 1] = [Offer { kind: "network", path: "/network", version: Some("v2.0") }];

/// Neutron's API is below each of these: with the catalogue's path, and for who is told the port alone.
const BASES: [&str; 2] = ["/network/v2.0", "/v2.0"];

/// All kinds of things, by what one is called, and several.
const ALL: [(&str, &str); 8] = [
    (Network::ONE, Network::ALL),
    (Subnet::ONE, Subnet::ALL),
    (Port::ONE, Port::ALL),
    (SecurityGroup::ONE, SecurityGroup::ALL),
    (Rule::ONE, Rule::ALL),
    (AddressGroup::ONE, AddressGroup::ALL),
    (v1::Router::ONE, v1::Router::ALL),
    (FloatingIp::ONE, FloatingIp::ALL),
];

/// What the paths are answered from.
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

    /// All that is answered on the port.
    pub(crate) fn routes(self) -> Router {
        let keystone = self.keystone.routes();
        let routes: Router<Self> = BASES.iter().fold(Router::new(), |routes, base| routes.merge(below(base)));
        routes
            .route("/network", get(documents::versions))
            .route("/network/", get(documents::versions))
            .fallback(documents::nothing)
            .with_state(self)
            .merge(keystone)
    }
}

/// Neutron's paths below a base.
fn below(base: &str) -> Router<Neutron> {
    let at = |path: &str| format!("{base}/{path}");
    Router::new()
        .route(base, get(documents::version))
        .route(&at(""), get(documents::version))
        .merge(tagged::<Network>(base))
        .merge(tagged::<Subnet>(base))
        .merge(tagged::<Port>(base))
        .merge(tagged::<SecurityGroup>(base))
        .merge(tagged::<v1::Router>(base))
        .merge(tagged::<FloatingIp>(base))
        .merge(of::<Rule>(base))
        .merge(of::<AddressGroup>(base))
        .route(&at("address-groups/{id}/add_addresses"), put(address_groups::add))
        .route(&at("address-groups/{id}/remove_addresses"), put(address_groups::remove))
        .route(&at("routers/{id}/add_router_interface"), put(routers::connect))
        .route(&at("routers/{id}/remove_router_interface"), put(routers::disconnect))
        .route(&at("routers/{id}/add_extraroutes"), put(routers::route))
        .route(&at("routers/{id}/remove_extraroutes"), put(routers::unroute))
        .route(&at("quotas"), get(quotas::list))
        .route(&at("quotas/{project}"), get(quotas::show).put(quotas::update).delete(quotas::reset))
        .route(&at("quotas/{project}/default"), get(quotas::default))
        .route(&at("quotas/{project}/details"), get(quotas::details))
        // As clients of today still write it.
        .route(&at("quotas/{project}/details.json"), get(quotas::details))
        .route(&at("extensions"), get(documents::extensions))
        .route(&at("extensions/{alias}"), get(documents::one_extension))
        .route(&at("agents"), get(machines::list))
        .route(&at("agents/{id}"), get(machines::show).delete(machines::delete))
        .route(&at("availability_zones"), get(machines::zones))
}

/// Where a kind of things is. Paths have hyphens where documents have underscores.
fn path<R: Resource>(base: &str) -> String {
    format!("{base}/{}", R::ALL.replace('_', "-"))
}

fn of<R: Resource>(base: &str) -> Router<Neutron> {
    let all = path::<R>(base);
    Router::new().route(&all, get(resource::list::<R>).post(resource::create::<R>)).route(
        &format!("{all}/{{id}}"),
        get(resource::show::<R>).put(resource::update::<R>).delete(resource::delete::<R>),
    )
}

/// A kind of things that can have tags.
fn tagged<R: Resource>(base: &str) -> Router<Neutron> {
    let tags = format!("{}/{{id}}/tags", path::<R>(base));
    of::<R>(base)
        .route(&tags, get(tags::list::<R>).put(tags::replace::<R>).delete(tags::clear::<R>))
        .route(&format!("{tags}/{{tag}}"), get(tags::show::<R>).put(tags::add::<R>).delete(tags::remove::<R>))
}

#[cfg(test)]
mod tests;
