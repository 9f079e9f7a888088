//! Follows a request through the cloud, for `photon why` and the console.
//!
//! Each layer has a module that turns facts into a step without I/O. The facts come from this node's plan,
//! the nodes' reports, other `services` and a `probe`.
//!
//! # Invariants
//! - The probe goes only to a listener that the caller may read, on a node that reports it as bound. Neither
//!   the URL nor DNS can name any other destination.
//! - The probe passes the listener's rules like any client, and only its status is reported.
//! - Other services are asked with the caller's token.

mod access;
mod address;
mod certificate;
mod dns;
mod listener;
mod members;
mod probe;
mod services;
mod site;
mod step;
mod url;

use std::{net::IpAddr, time::Duration};

use fiberlb_proto::v1::CheckRequestResponse;
use futures::future::{join, join_all};
use metadata_store::Version;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::errors::chain;
use tokio::time::timeout;
use uuid::Uuid;

use self::{
    access::Route,
    address::Endpoint,
    dns::Resolution,
    members::Backend,
    probe::Probe,
    site::Site,
    step::{Layer, Outcome, Step, Trace},
    url::Scheme,
};
pub(crate) use self::{services::Services, site::Scope, url::Url};
use crate::{
    api::Api,
    plan::{HTTP_PORT, Listener, Plan},
    status::{NodeRecords, Tree},
    traffic::NodeTraffic,
};

/// Shorter than the default timeout of API requests, so that the caller gets the completed steps.
const TIMEOUT: Duration = Duration::from_secs(9);
const REDIRECTS_MAX: usize = 4;
/// The most members about which other services are asked.
const INSPECTED_MEMBERS_MAX: usize = 8;

/// One call of `CheckRequest`.
pub(crate) struct Inquiry<'a> {
    pub(crate) api: &'a Api,
    pub(crate) local: &'a NodeTraffic,
    pub(crate) plan: &'a Plan,
    pub(crate) scope: Scope<'a>,
    pub(crate) services: Services<'a>,
    /// The client's address. `None`: that of the probe.
    pub(crate) client: Option<IpAddr>,
    /// Replaces the DNS lookup.
    pub(crate) address: Option<IpAddr>,
}

/// A listener that a request has reached.
struct Arrival<'a> {
    site: Site<'a>,
    listener: &'a Listener,
    tree: Tree,
    /// The nodes that serve the listener at the request's addresses.
    nodes: NodeRecords,
    endpoints: Vec<Endpoint>,
}

impl<'a> Inquiry<'a> {
    pub(crate) async fn run(&self, mut url: Url) -> CheckRequestResponse {
        if url.scheme.is_none() && url.port.is_none() {
            let plaintext = Url { port: Some(HTTP_PORT), ..url.clone() };
            let is_plaintext = self.best_match(&plaintext) > self.best_match(&url);
            url.scheme = Some(if is_plaintext { Scheme::Http } else { Scheme::Https });
        }
        let mut trace = Trace::default();
        if timeout(TIMEOUT, Box::pin(self.follow_redirects(&mut url, &mut trace))).await.is_err() {
            trace.push(Layer::Response.unknown(format!("the check did not finish within {TIMEOUT:?}")));
        }
        trace.into_response(&url, |project| self.api.projects.name(project))
    }

    /// Whether a listener names the URL's host. `None` if no listener could serve the URL.
    fn best_match(&self, url: &Url) -> Option<bool> {
        self.scope.candidates(self.plan, url).iter().map(|site| site.names(&url.host)).max()
    }

    async fn follow_redirects(&self, first: &mut Url, trace: &mut Trace) {
        let mut next = self.follow(first, trace).await;
        let mut visited = vec![first.to_string()];
        while let Some(mut url) = next {
            if visited.len() > REDIRECTS_MAX || visited.contains(&url.to_string()) {
                let message = format!("the redirects form a loop, or a chain of more than {REDIRECTS_MAX}");
                return trace.push(Layer::Response.broken(message));
            }
            visited.push(url.to_string());
            next = self.follow(&mut url, trace).await;
        }
    }

    /// Adds the steps of one request. Returns the target of a redirect that is to be followed.
    async fn follow(&self, url: &mut Url, trace: &mut Trace) -> Option<Url> {
        let arrival = self.find_listener(url, trace).await?;
        let Arrival { site, listener, .. } = &arrival;
        let destination =
            address::probe_destination(site, &arrival.endpoints, &self.local.node, &arrival.nodes);
        let mut probe = trace.require(Probe::new(destination, listener, url))?;
        let client = self.client.unwrap_or(probe.source);
        if listener.tls.is_some() {
            let leaf = probe.handshake().await;
            trace.require(self.confirm_listener(site, url))?;
            let now_unix_ms = photon_records::unix_ms();
            trace.pass(
                leaf.map_or_else(|step| step, |leaf| certificate::check(site, url, &leaf, now_unix_ms)),
            )?;
        }
        let route = trace.require(access::route(site, listener, url, client))?;
        trace.push(route.step(&site.record.handling, client, self.client.is_none()));
        let obstacle = access::probe_obstacle(site, listener, url, &route, probe.source);
        let pools = route.pools();
        let mut backends = members::backends(&arrival.tree, pools, &arrival.nodes);
        if let Route::Forward { .. } = route {
            trace.pass(members::check_pools(site, &arrival.tree, pools))?;
        }
        let is_checked = backends.iter().any(Backend::passes_checks);
        let exchange = async {
            obstacle.map_or(Ok(()), Err)?;
            self.confirm_listener(site, url)?;
            let response = probe.send(is_checked).await;
            self.confirm_listener(site, url).map(|()| route.interpret(site, probe.status, response))
        };
        let (response, ()) = join(exchange, self.inspect(site.project, &mut backends)).await;
        let mut response = response.unwrap_or_else(|step| step);
        for step in members::check(site, &backends, response.outcome == Outcome::Ok) {
            trace.push(step);
        }
        let mut next = None;
        if let Route::Redirect(location) = &route {
            let is_own = |target: &Url| target.host == url.host || self.best_match(target) == Some(true);
            next = Url::parse(location).ok().filter(is_own);
            let note = if next.is_some() { "" } else { ", which is not checked" };
            response.message += &format!("; a policy redirects to {location}{note}");
        }
        trace.pass(response)?;
        next
    }

    /// Adds the steps up to the listener, and completes the URL's scheme.
    async fn find_listener(&self, url: &mut Url, trace: &mut Trace) -> Option<Arrival<'a>> {
        let unreadable = |reason: String| Layer::Listener.unknown(format!("cannot read its state: {reason}"));
        let nodes = self.api.nodes.living().await;
        let mut nodes = trace.require(nodes.map_err(|error| unreadable(chain(&error).to_string())))?;
        let mut candidates = self.scope.candidates(self.plan, url);
        if candidates.is_empty() {
            let is_loading = self.plan.version == Version::ABSENT
                && nodes.values().any(|node| node.version > Version::ABSENT);
            trace.push(match is_loading {
                true => unreadable("this node has not loaded the load balancers yet".to_owned()),
                false => listener::missing(self.plan, self.scope, url),
            });
            return None;
        }
        let resolution = match url.ip().or(self.address) {
            Some(address) => Resolution::given(address),
            None => self.services.resolve(self.scope.project.unwrap_or(DEFAULT_PROJECT), &url.host).await,
        };
        self.add_floating_ips(&mut candidates).await;
        let selected = listener::select(self.plan, candidates, self.scope, url, &resolution, &nodes);
        let site = trace.require(selected)?;
        url.scheme.get_or_insert_with(|| site.scheme());
        if let Some(step) = dns::check(&site, url, &resolution, &nodes) {
            trace.pass(step)?;
        }
        let (step, mut endpoints) = address::check(&site, &resolution, &nodes);
        trace.pass(step)?;
        let listener = trace.require(listener::running(&site, url))?;
        let tree = self.api.tree(site.project, site.record.balancer).await;
        let tree = trace.require(tree.map_err(|error| unreadable(chain(&error).to_string())))?;
        trace.pass(listener::check(&site, &tree, &nodes, &mut endpoints))?;
        nodes.retain(|name, _| endpoints.iter().any(|endpoint| endpoint.node == *name && endpoint.is_bound));
        Some(Arrival { site, listener, tree, nodes, endpoints })
    }

    async fn add_floating_ips(&self, candidates: &mut [Site<'_>]) {
        if candidates.iter().all(|site| site.balancer.vip.is_none()) {
            return;
        }
        let by_port = self.services.floating_ips(self.scope.project).await;
        for site in candidates.iter_mut().filter(|site| site.balancer.vip.is_some()) {
            // The port of a load balancer has the load balancer's ID.
            let port: Uuid = site.record.balancer;
            site.floating_ip =
                by_port.as_ref().map(|by_port| by_port.get(&port).copied()).map_err(String::clone);
        }
    }

    /// After a concurrent change, the probe could reach another project's listener on the same port.
    fn confirm_listener(&self, site: &Site<'_>, url: &Url) -> Result<(), Step> {
        match site.listener_in(&self.local.plans.borrow(), url) {
            Some(_) => Ok(()),
            None => Err(Layer::Listener.unknown("the listener changed during the check; check again")),
        }
    }

    async fn inspect(&self, project: &str, backends: &mut [Backend<'_>]) {
        let mut inspections = Vec::new();
        for backend in backends {
            if backend.is_active_guest() && inspections.len() < INSPECTED_MEMBERS_MAX {
                inspections.push(self.services.inspect(project, backend));
            }
        }
        join_all(inspections).await;
    }
}

#[cfg(test)]
mod tests;
