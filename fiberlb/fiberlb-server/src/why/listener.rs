//! Selects the listener of a request, and checks that nodes serve it. Pure.

use std::collections::BTreeSet;

use photon_runtime::advice::FixKind;
use uuid::Uuid;

use super::{
    address::{self, Endpoint},
    certificate,
    dns::Resolution,
    site::{Scope, Site, has_dns_name, name_or_id},
    step::{Layer, Outcome, Step, list},
    url::{Scheme, Url},
};
use crate::{
    host_names::covers,
    metadata::records::BalancerRecord,
    plan::{HTTPS_PORT, Listener, Plan},
    status::{NodeRecords, Tree},
};

/// Selects the candidate that gets the request, or else the one that is meant to.
pub(super) fn select<'a>(
    plan: &Plan,
    mut candidates: Vec<Site<'a>>,
    scope: Scope<'_>,
    url: &Url,
    resolution: &Resolution,
    nodes: &NodeRecords,
) -> Result<Site<'a>, Step> {
    // Whether a default listener gets a name would reveal whether another project uses that name.
    let is_foreign_name = scope.is_member && url.ip().is_none() && resolution.project() != scope.project;
    let is_concealed = |site: &mut Site<'_>| {
        is_foreign_name && plan.routers.contains_key(&site.socket()) && !site.names(&url.host)
    };
    let concealed: Vec<_> = candidates.extract_if(.., is_concealed).collect();
    let is_routed = |site: &Site<'_>| site.listener_in(plan, url).is_some();
    let routed: BTreeSet<_> = candidates.iter().filter(|site| is_routed(site)).map(Site::socket).collect();
    let is_reached = |site: &Site<'_>| {
        resolution.addresses.iter().any(|address| address::belongs_to(site, *address, nodes))
    };
    candidates.retain(|site| is_routed(site) || (!site.is_enabled() && !routed.contains(&site.socket())));
    candidates.retain(|site| {
        resolution.addresses.is_empty()
            || site.floating_ip.is_err()
            || is_reached(site)
            || site.names(&url.host)
    });
    let best = candidates.into_iter().max_by_key(|site| (is_reached(site), site.names(&url.host)));
    best.ok_or_else(|| match concealed.first() {
        Some(site) => Layer::Listener.unknown(format!(
            "no listener names {}, and listener {} gets only the names that no other project uses; add the \
             name to its host names, or check a URL with its address",
            url.host,
            site.listener_name()
        )),
        None => missing(plan, scope, url),
    })
}

/// Explains a URL that no listener serves, from the records in `scope` alone.
pub(super) fn missing(plan: &Plan, scope: Scope<'_>, url: &Url) -> Step {
    let mut step = Layer::Listener.broken(format!("no listener serves {} on port {}", url.host, url.port()));
    let source = &plan.source;
    let has_host = |names: &[String]| names.iter().any(|name| covers(name, &url.host));
    let on_other_ports = source.listeners.values().filter(|listener| has_host(&listener.handling.host_names));
    let on_other_ports: BTreeSet<Uuid> = on_other_ports.map(|listener| listener.balancer).collect();
    let is_meant = |(id, balancer): &(&Uuid, &BalancerRecord)| {
        let is_site = balancer.site.as_ref().is_some_and(|site| has_host(&site.host_names));
        scope.contains(source.project_of(**id))
            && (has_dns_name(balancer, &url.host) || is_site || on_other_ports.contains(*id))
    };
    let Some((id, balancer)) = source.balancers.iter().find(is_meant) else {
        if url.ip().is_some() || url.port() != HTTPS_PORT {
            return step;
        }
        let fix = FixKind::AddSite.fix().with("host", &url.host);
        return step.with_fix(scope.project.unwrap_or_default(), fix);
    };
    let project = source.project_of(*id);
    let name = name_or_id(&balancer.name, id);
    let listeners = source.listeners.values().filter(|listener| listener.balancer == *id);
    let ports: BTreeSet<u16> = listeners.map(|listener| listener.port).collect();
    if !ports.is_empty() {
        step.message += &format!("; load balancer {name} listens on {}", list(&ports));
        // Any other new listener would publish the pool without the TLS or the rules of the existing ones.
        if balancer.site.is_none() || url.scheme != Some(Scheme::Https) || ports.contains(&HTTPS_PORT) {
            return step;
        }
    }
    let Some(scheme) = url.scheme else { return step };
    let port = format!("{}/{}", url.port(), scheme.name());
    let pool = only_pool(plan, *id);
    let certificate = certificate::find_valid(plan, project, url, photon_records::unix_ms());
    let fix = if scheme == Scheme::Https {
        FixKind::CreateHttpsListener.fix().with_optional("certificate", certificate)
    } else {
        FixKind::CreateListener.fix()
    };
    step.with_fix(project, fix.with("balancer", name).with("port", port).with_optional("pool", pool))
}

/// The name of a load balancer's pool, if it has exactly one.
pub(super) fn only_pool(plan: &Plan, balancer: Uuid) -> Option<String> {
    let records = plan.source.pools.iter().filter_map(|(id, pool)| Some((id, pool.record.as_ref()?)));
    match records.filter(|(_, record)| record.balancer == balancer).collect::<Vec<_>>()[..] {
        [(id, record)] => Some(name_or_id(&record.name, id)),
        _ => None,
    }
}

/// Returns the running listener, if it is enabled and speaks the URL's protocol.
pub(super) fn running<'a>(site: &Site<'a>, url: &Url) -> Result<&'a Listener, Step> {
    if !site.balancer.is_enabled {
        let name = site.balancer_name();
        let step = Layer::Listener.broken(format!("load balancer {name} is disabled"));
        return Err(step.with_fix(site.project, FixKind::EnableBalancer.fix().with("balancer", name)));
    }
    let name = site.listener_name();
    let Some(listener) = site.listener_in(site.plan, url) else {
        let step = Layer::Listener.broken(format!("listener {name} is disabled"));
        return Err(step.with_fix(site.project, FixKind::EnableListener.fix().with("listener", &name)));
    };
    if !listener.is_tcp && url.scheme != Some(site.scheme()) {
        let other = Url { scheme: Some(site.scheme()), port: Some(url.port()), ..url.clone() };
        return Err(Layer::Listener.broken(format!("listener {name} has another protocol; use {other}")));
    }
    Ok(listener)
}

/// Marks the endpoints whose nodes serve the listener.
pub(super) fn check(site: &Site<'_>, tree: &Tree, nodes: &NodeRecords, endpoints: &mut [Endpoint]) -> Step {
    let stored = tree.listeners.iter().find(|listener| listener.id == site.id);
    let findings = stored.map(|stored| tree.listener_findings(stored, nodes)).unwrap_or_default();
    let mut serving = BTreeSet::new();
    let mut failures = BTreeSet::new();
    for endpoint in endpoints {
        let finding = findings.iter().find(|finding| finding.nodes.contains(&endpoint.node));
        endpoint.is_bound = finding.is_some_and(|finding| finding.gets_traffic);
        if endpoint.is_bound {
            serving.insert(endpoint.node.clone());
        } else {
            let reason = finding.map_or("deleted", |finding| &finding.message);
            failures.insert(format!("{} ({reason})", endpoint.node));
        }
    }
    let name = site.listener_name();
    if failures.is_empty() {
        return Layer::Listener.ok(format!(
            "{name} listens on port {} of {}",
            site.record.port,
            list(serving)
        ));
    }
    let outcome = if serving.is_empty() { Outcome::Broken } else { Outcome::Warning };
    Layer::Listener.step(outcome, format!("{name} is not served on {}", list(failures)))
}
