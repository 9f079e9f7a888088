//! Octavia's v2 REST API, so that `openstack loadbalancer`, Terraform and others work with FiberLB unchanged.
//!
//! This is a translation layer. Each request becomes the equivalent gRPC request and takes the same path,
//! through [`super::Caller`], the [`Editor`](crate::editor::Editor) and [`crate::spec`], so no rule is
//! implemented twice. The result is rendered in Octavia's format.
//!
//! To expose a new data plane feature, start in `enums`, which lists every Octavia option that FiberLB does
//! not support yet. `specs` parses requests, `views` renders responses and `status` computes statuses.
//!
//! # Differences from Octavia
//! - Resources are never immutable. A change that follows another is accepted immediately, instead of failing
//!   with 409.
//! - Address pools appear as the available subnets and networks. Other subnet and network ids are stored and
//!   echoed.
//! - Barbican is served on the same port. Its secrets and containers are FiberLB certificates, and private
//!   keys are never returned.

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

/// The entries in Keystone's service catalog.
pub(crate) const CATALOG_ENTRIES: [Offer; 3] = [
    Offer { kind: "load-balancer", path: "/load-balancer", version: None },
    // Clients look up the subnets of load balancers here.
    Offer { kind: "network", path: "/network", version: None },
    // Clients look up the certificates of listeners here.
    Offer { kind: "key-manager", path: secrets::PATH, version: None },
];

/// The base paths of Octavia's API: with the catalog's prefix and, for clients configured with only the port,
/// without it, each in both spellings of the version.
const BASES: [&str; 4] = ["/load-balancer/v2.0", "/load-balancer/v2", "/v2.0", "/v2"];

/// The state shared by the Octavia handlers.
#[derive(Debug, Clone)]
pub(crate) struct Octavia {
    api: Api,
    keystone: Keystone,
    /// The requests in progress, by project.
    requests: Budget,
}

impl Octavia {
    pub(crate) fn new(api: &Api, keystone: Keystone) -> Self {
        let api = Api { editor: api.editor.with_duplicate_names(), ..api.clone() };
        Self { api, keystone, requests: Budget::default() }
    }

    /// Returns all routes served on the Octavia port.
    pub(crate) fn routes(self) -> Router {
        let keystone = self.keystone.routes();
        let routes: Router<Self> =
            BASES.iter().fold(Router::new(), |routes, base| routes.merge(routes_under(base)));
        let routes = routes
            .route("/load-balancer", get(discovery::versions))
            .route("/load-balancer/", get(discovery::versions))
            .merge(networks::routes())
            .merge(secrets::routes())
            .fallback(discovery::not_found)
            .with_state(self)
            .merge(keystone);
        photon_projects::openstack::audited_as("octavia", routes)
    }
}

/// Returns Octavia's routes under `base`.
fn routes_under(base: &str) -> Router<Octavia> {
    let lbaas = |path: &str| format!("{base}/lbaas/{path}");
    Router::new()
        .route(base, get(discovery::version))
        .route(&lbaas("loadbalancers"), get(balancers::list).post(balancers::create))
        .route(
            &lbaas("loadbalancers/{id}"),
            get(balancers::show).put(balancers::update).delete(balancers::delete),
        )
        .route(&lbaas("loadbalancers/{id}/status"), get(balancers::status))
        .route(&lbaas("loadbalancers/{id}/stats"), get(stats::balancer))
        .route(&lbaas("loadbalancers/{id}/failover"), put(balancers::fail_over))
        .route(&lbaas("listeners"), get(listeners::list).post(listeners::create))
        .route(
            &lbaas("listeners/{id}"),
            get(listeners::show).put(listeners::update).delete(listeners::delete),
        )
        .route(&lbaas("listeners/{id}/stats"), get(stats::listener))
        .route(&lbaas("pools"), get(pools::list).post(pools::create))
        .route(&lbaas("pools/{id}"), get(pools::show).put(pools::update).delete(pools::delete))
        .route(&lbaas("pools/{pool}/members"), get(members::list).post(members::create).put(members::replace))
        .route(
            &lbaas("pools/{pool}/members/{id}"),
            get(members::show).put(members::update).delete(members::delete),
        )
        .route(&lbaas("healthmonitors"), get(monitors::list).post(monitors::create))
        .route(
            &lbaas("healthmonitors/{id}"),
            get(monitors::show).put(monitors::update).delete(monitors::delete),
        )
        .route(&lbaas("l7policies"), get(policies::list).post(policies::create))
        .route(&lbaas("l7policies/{id}"), get(policies::show).put(policies::update).delete(policies::delete))
        .route(&lbaas("l7policies/{policy}/rules"), get(rules::list).post(rules::create))
        .route(
            &lbaas("l7policies/{policy}/rules/{id}"),
            get(rules::show).put(rules::update).delete(rules::delete),
        )
        .route(&lbaas("quotas"), get(quotas::list))
        .route(&lbaas("quotas/defaults"), get(quotas::defaults))
        .route(&lbaas("quotas/{project}"), get(quotas::show).put(quotas::update).delete(quotas::reset))
        .route(&lbaas("providers"), get(discovery::providers))
        .route(&lbaas("{kind}"), get(discovery::list_unsupported).post(discovery::create_unsupported))
}

#[cfg(test)]
mod tests;
