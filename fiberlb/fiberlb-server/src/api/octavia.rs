//! Octavia's v2 REST API, so that `openstack loadbalancer`, Terraform and others work with FiberLB unchanged.
//!
//! It is a translation: a request becomes what a call of the gRPC API would be and goes the same way, through [`super::Caller`], the
//! [`Editor`](crate::editor::Editor) and [`crate::spec`]. So no rule stands twice. What comes back is shown as Octavia shows it.
//!
//! To let in what the data plane has learned, begin in `words`: it has everything that Octavia knows and FiberLB does not do yet. How a
//! request is read is in `wanted`, how an answer looks in `shown`, and what a status means in `standing`.
//!
//! # What is different
//! - Nothing is ever immutable: a change that follows another one is taken at once, and never refused with 409 for that.
//! - Address pools are the subnets and networks that there are. Ids of others are noted and given back.
//! - Barbican is on the same port. Its secrets and containers are certificates of ours, and a private key never comes out.

mod balancers;
mod containers;
mod discovery;
mod enums;
mod fault;
mod fields;
mod listeners;
mod lists;
mod lookup;
mod members;
pub(crate) mod metrics;
mod monitors;
mod networks;
mod policies;
mod pools;
mod quotas;
mod request;
mod rules;
mod secrets;
mod specs;
mod stats;
mod status;
mod views;

use axum::{
    Router,
    routing::{get, put},
};
use photon_projects::keystone::{Keystone, Offer};
use photon_runtime::Budget;

use super::Api;

/// What clients find in the catalogue.
pub(crate) const OFFERS: [Offer; 3] = [
    Offer { kind: "load-balancer", path: "/load-balancer", version: None },
    // Clients look there for the subnets that load balancers are in.
    Offer { kind: "network", path: "/network", version: None },
    // And here for the certificates of listeners.
    Offer { kind: "key-manager", path: secrets::PATH, version: None },
];

/// Octavia's API is below each of these: with the catalogue's path and for who is told the port alone, by both names of the version.
const BASES: [&str; 4] = ["/load-balancer/v2.0", "/load-balancer/v2", "/v2.0", "/v2"];

/// What the paths are answered from.
#[derive(Debug, Clone)]
pub(crate) struct Octavia {
    api: Api,
    keystone: Keystone,
    /// The requests in progress, by project.
    requests: Budget,
}

impl Octavia {
    pub(crate) fn new(api: &Api, keystone: Keystone) -> Self {
        let api = Api { editor: api.editor.sharing_names(), ..api.clone() };
        Self { api, keystone, requests: Budget::default() }
    }

    /// All that is answered on the port.
    pub(crate) fn routes(self) -> Router {
        let keystone = self.keystone.routes();
        let routes: Router<Self> = BASES.iter().fold(Router::new(), |routes, base| routes.merge(below(base)));
        routes
            .route("/load-balancer", get(discovery::versions))
            .route("/load-balancer/", get(discovery::versions))
            .merge(networks::routes())
            .merge(secrets::routes())
            .fallback(discovery::nothing)
            .with_state(self)
            .merge(keystone)
    }
}

/// Octavia's paths below a base.
fn below(base: &str) -> Router<Octavia> {
    let at = |path: &str| format!("{base}/lbaas/{path}");
    Router::new()
        .route(base, get(discovery::version))
        .route(&at("loadbalancers"), get(balancers::list).post(balancers::create))
        .route(
            &at("loadbalancers/{id}"),
            get(balancers::show).put(balancers::update).delete(balancers::delete),
        )
        .route(&at("loadbalancers/{id}/status"), get(balancers::status))
        .route(&at("loadbalancers/{id}/stats"), get(stats::balancer))
        .route(&at("loadbalancers/{id}/failover"), put(balancers::fail_over))
        .route(&at("listeners"), get(listeners::list).post(listeners::create))
        .route(&at("listeners/{id}"), get(listeners::show).put(listeners::update).delete(listeners::delete))
        .route(&at("listeners/{id}/stats"), get(stats::listener))
        .route(&at("pools"), get(pools::list).post(pools::create))
        .route(&at("pools/{id}"), get(pools::show).put(pools::update).delete(pools::delete))
        .route(&at("pools/{pool}/members"), get(members::list).post(members::create).put(members::replace))
        .route(
            &at("pools/{pool}/members/{id}"),
            get(members::show).put(members::update).delete(members::delete),
        )
        .route(&at("healthmonitors"), get(monitors::list).post(monitors::create))
        .route(&at("healthmonitors/{id}"), get(monitors::show).put(monitors::update).delete(monitors::delete))
        .route(&at("l7policies"), get(policies::list).post(policies::create))
        .route(&at("l7policies/{id}"), get(policies::show).put(policies::update).delete(policies::delete))
        .route(&at("l7policies/{policy}/rules"), get(rules::list).post(rules::create))
        .route(
            &at("l7policies/{policy}/rules/{id}"),
            get(rules::show).put(rules::update).delete(rules::delete),
        )
        .route(&at("quotas"), get(quotas::list))
        .route(&at("quotas/defaults"), get(quotas::defaults))
        .route(&at("quotas/{project}"), get(quotas::show).put(quotas::update).delete(quotas::reset))
        .route(&at("providers"), get(discovery::providers))
        .route(&at("{kind}"), get(discovery::none).post(discovery::refuse))
}

#[cfg(test)]
mod tests;
