//! The problem `broken-reference`: a port, group, instance, bucket, zone, member or certificate that no longer resolves.

use std::{collections::HashMap, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use photon_checks::ResourceProblem;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};
use uuid::Uuid;

use super::site::{Site, member_reference};
use crate::{
    cloud::Cloud,
    metadata::records::{BalancerRecord, PoolRecord},
    plan::Plan,
};

/// Only a forced deletion or a partial restore breaks a reference, so intact ones are rarely checked.
const INTACT_INTERVAL: Duration = Duration::from_secs(60);
/// The most load balancers for which one question calls other services.
const BATCH_SIZE: usize = 32;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The other services' latest answers, by load balancer.
#[derive(Default)]
pub(super) struct ReferenceCache(Mutex<HashMap<Uuid, Entry>>);

struct Entry {
    due_at: Instant,
    broken: Vec<String>,
}

impl ReferenceCache {
    /// Checks the load balancers that have been due the longest, and returns all known broken references.
    pub(super) async fn refresh(&self, plan: &Plan, cloud: &Cloud) -> HashMap<Uuid, Vec<String>> {
        let sites = self.due_sites(plan);
        let lookups: Vec<_> = sites.iter().map(|site| self.check(site, cloud)).collect();
        join_all(lookups).await;
        self.0.lock().iter().map(|(id, entry)| (*id, entry.broken.clone())).collect()
    }

    fn due_sites<'a>(&self, plan: &'a Plan) -> Vec<Site<'a>> {
        let now = Instant::now();
        let mut entries = self.0.lock();
        let mut previous = std::mem::take(&mut *entries);
        let mut due = Vec::new();
        for site in Site::all(plan).filter(has_remote_references) {
            let entry =
                previous.remove(&site.id).unwrap_or_else(|| Entry { due_at: now, broken: Vec::new() });
            let due_at = entry.due_at;
            entries.insert(site.id, entry);
            if due_at <= now {
                due.push((due_at, site));
            }
        }
        due.sort_by_key(|(due_at, _)| *due_at);
        due.into_iter().take(BATCH_SIZE).map(|(_, site)| site).collect()
    }

    async fn check(&self, site: &Site<'_>, cloud: &Cloud) {
        let pools = pools(site);
        let mut broken = Vec::new();
        let lookup = find_broken_references(cloud, site.project(), site.id, site.record, &pools, &mut broken);
        let is_complete = matches!(timeout(LOOKUP_TIMEOUT, lookup).await, Ok(Ok(())));
        let mut entries = self.0.lock();
        let Some(entry) = entries.get_mut(&site.id) else { return };
        // An unavailable service does not end a problem.
        if is_complete || !broken.is_empty() {
            entry.broken = broken;
        }
        let delay = if entry.broken.is_empty() { INTACT_INTERVAL } else { Duration::ZERO };
        entry.due_at = Instant::now() + delay;
    }
}

fn has_remote_references(site: &Site<'_>) -> bool {
    let has_references = |pool: &&PoolRecord| !pool.groups.is_empty() || pool.bucket.is_some();
    site.record.vip.is_some()
        || site.record.dns_names().next().is_some()
        || pools(site).iter().any(has_references)
}

fn pools<'a>(site: &Site<'a>) -> Vec<&'a PoolRecord> {
    site.pools().into_iter().map(|pool| pool.record).collect()
}

/// Adds a description of each port, group, bucket or zone that another service no longer has. If a service does not
/// answer, the others are still asked before its error is returned.
pub(crate) async fn find_broken_references(
    cloud: &Cloud,
    project: &str,
    id: Uuid,
    balancer: &BalancerRecord,
    pools: &[&PoolRecord],
    broken: &mut Vec<String>,
) -> Result<(), Status> {
    let mut result = Ok(());
    if let Some(vip) = balancer.vip {
        let address = vip.address;
        match cloud.is_port_missing(project, id).await {
            Ok(true) => {
                broken.push(format!("the port of {address} has been deleted; create the load balancer again"))
            }
            Ok(false) => {}
            Err(status) => result = Err(status),
        }
    }
    for (name, is_restricted) in balancer.dns_names() {
        let replaces = balancer.replacing_dns_names.contains(name);
        let Err(status) = cloud.dns.check_name(name, is_restricted.then_some(project), replaces).await else {
            continue;
        };
        if matches!(status.code(), Code::NotFound | Code::AlreadyExists | Code::PermissionDenied) {
            broken.push(format!("the DNS name {name} is not published: {}", status.message()));
        } else {
            result = Err(status);
        }
    }
    for bucket in pools.iter().filter_map(|pool| pool.bucket.as_ref()) {
        let Err(status) = cloud.check_bucket(project, bucket).await else { continue };
        if status.code() == Code::NotFound {
            broken
                .push(format!("the project has no bucket {bucket}; create it, or change the site's member"));
        } else {
            broken.push(format!("bucket {bucket} cannot be read: {}", status.message()));
        }
    }
    for group in pools.iter().flat_map(|pool| &pool.groups) {
        let Err(status) = cloud.ports(project, "", &group.id.to_string()).await else { continue };
        if status.code() == Code::NotFound {
            let member = format!("group:{}:{}", group.name, group.port);
            broken.push(format!("the placement group of {member} has been deleted; remove that member"));
        } else {
            result = Err(status);
        }
    }
    result
}

/// Adds the references that the plan shows to be broken to those in `broken`.
pub(super) fn problem(site: &Site<'_>, mut broken: Vec<String>) -> Option<ResourceProblem> {
    let state = &site.plan.source;
    let tenant = site.plan.tenants.get(site.project());
    let mut references = Vec::new();
    for pool in site.pools() {
        references.push(pool.id.to_string());
        for (address, member) in pool.members() {
            if let Some(reason) = tenant.and_then(|tenant| tenant.blocked.get(&member.id)) {
                broken.push(format!("member {address} is blocked: {reason}"));
                references.extend(member.guest.map(|_| member_reference(address.ip(), member)));
            }
        }
        for (address, member) in &pool.source.broken {
            let Some(reason) = member.broken_reason() else { continue };
            broken.push(format!(
                "member {} of pool {} is broken: {reason}",
                member.label(*address),
                pool.name()
            ));
        }
        for host in &pool.record.hosts {
            if pool.source.members.is_empty() {
                broken.push(format!("member {}:{} has no usable address", host.name, host.port));
            }
        }
    }
    for id in site.certificates() {
        if !state.contains(id) && !state.unreadable.contains(id) {
            broken.push(format!("certificate {id} does not exist"));
        }
    }
    if broken.is_empty() {
        return None;
    }
    let advice = match site.pools().iter().any(|pool| !pool.source.broken.is_empty()) {
        true => "restore the instance, attach it to a network, or remove the member",
        false => "replace or remove the reference",
    };
    let mut problem = site.problem("broken-reference", broken.join("; "), advice);
    problem.references = references;
    Some(problem)
}
