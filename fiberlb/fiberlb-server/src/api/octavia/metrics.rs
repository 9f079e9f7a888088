//! A load balancer's metrics for Prometheus, by the names that Octavia's documentation has for them. Pure.
//!
//! Those are HAProxy's, and much of what that counts means nothing here. What is shown means the same.

use std::{collections::BTreeMap, iter::once};

use uuid::Uuid;

use super::status::{ResourceStatus, ScopedStatuses};
use crate::{
    editor::Stored,
    metadata::records::ListenerRecord,
    proxy::CLASSES,
    status::{Branch, MachineRecords, Tree},
    workers::Sums,
};

/// Name without `octavia_`, type, and help.
type Family = (&'static str, &'static str, &'static str);
/// The same for a number that each listener has.
type OfListeners = (Family, fn(&Sums) -> u64);

const OF_BALANCER: [OfListeners; 3] = [
    (("loadbalancer_current_connections", "gauge", "Number of active sessions."), |sums| {
        sums.connections_open
    }),
    (("loadbalancer_connections_total", "counter", "Total number of created sessions."), |sums| {
        sums.connections
    }),
    (("loadbalancer_requests_total", "counter", "Total number of HTTP requests."), |sums| sums.requests),
];

const OF_LISTENERS: [OfListeners; 6] = [
    (("listener_current_sessions", "gauge", "Current number of active sessions."), |sums| {
        sums.connections_open
    }),
    (("listener_sessions_total", "counter", "Total number of sessions."), |sums| sums.connections),
    (("listener_connections_total", "counter", "Total number of connections."), |sums| sums.connections),
    (("listener_bytes_in_total", "counter", "Current total of incoming bytes."), |sums| sums.received_bytes),
    (("listener_bytes_out_total", "counter", "Current total of outgoing bytes."), |sums| sums.sent_bytes),
    (("listener_request_errors_total", "counter", "Total number of request errors."), |sums| sums.failures),
];

const LISTENER_STATUS: Family =
    ("listener_status", "gauge", "Current status of the listener. 0=OFFLINE, 1=ONLINE, 2=DEGRADED.");
const HTTP_REQUESTS: Family =
    ("listener_http_requests_total", "counter", "Total number of HTTP requests received.");
const HTTP_RESPONSES: Family =
    ("listener_http_responses_total", "counter", "Total number of HTTP responses.");
const POOL_STATUS: Family = ("pool_status", "gauge", "Current status of the pool. 0=OFFLINE, 1=ONLINE.");
const ACTIVE_MEMBERS: Family = ("pool_active_members", "gauge", "Current number of active members.");
const BACKUP_MEMBERS: Family = ("pool_backup_members", "gauge", "Current number of backup members.");
const MEMBER_STATUS: Family =
    ("member_status", "gauge", "Current status of the member. 0=ERROR, 1=ONLINE, 2=OFFLINE, 3=DRAIN.");
const MEMBER_WEIGHT: Family = ("member_weight", "gauge", "Member weight.");

/// Prometheus' format of text, version 0.0.4.
#[derive(Debug, Default)]
struct Page(String);

impl Page {
    /// Adds a metric with its values, each behind its labels. One without values is left out.
    fn add(&mut self, (name, kind, help): Family, values: impl Iterator<Item = (String, u64)>) {
        let lines: String =
            values.map(|(labels, value)| format!("octavia_{name}{labels} {value}\n")).collect();
        if !lines.is_empty() {
            let about = format!("# HELP octavia_{name} {help}\n# TYPE octavia_{name} {kind}\n");
            self.0.extend([about, lines]);
        }
    }
}

/// The metrics of a load balancer of whose listeners this has passed.
pub(crate) fn text(tree: &Tree, machines: &MachineRecords, passed: &BTreeMap<Uuid, Sums>) -> String {
    let (standing, mut page) = (ResourceStatus::new(tree, machines), Page::default());
    let all = passed.values().copied().fold(Sums::default(), Sums::plus);
    for (family, value) in OF_BALANCER {
        page.add(family, once((String::new(), value(&all))));
    }
    add_listeners(&mut page, standing, passed);
    add_pools(&mut page, standing);
    page.0
}

fn add_listeners(page: &mut Page, standing: ResourceStatus<'_>, passed: &BTreeMap<Uuid, Sums>) {
    let of = |listener: &Stored<ListenerRecord>| {
        (format!("listener=\"{}\"", listener.id), passed.get(&listener.id).copied().unwrap_or_default())
    };
    let listeners = &standing.tree.listeners;
    page.add(
        LISTENER_STATUS,
        listeners.iter().map(|listener| {
            let status = match standing.listener(listener).operating {
                "ONLINE" => 1,
                "DEGRADED" => 2,
                _ => 0,
            };
            (format!("{{{}}}", of(listener).0), status)
        }),
    );
    for (family, value) in OF_LISTENERS {
        let values = listeners.iter().map(of);
        page.add(family, values.map(|(label, sums)| (format!("{{{label}}}"), value(&sums))));
    }
    let of_http = || listeners.iter().filter(|listener| listener.record.protocol.has_requests()).map(of);
    page.add(HTTP_REQUESTS, of_http().map(|(label, sums)| (format!("{{{label}}}"), sums.requests)));
    let answers = of_http().flat_map(|(label, sums)| {
        let classes = CLASSES.into_iter().zip(sums.answers);
        classes.map(move |(class, count)| (format!("{{{label},code=\"{class}\"}}"), count))
    });
    page.add(HTTP_RESPONSES, answers);
}

fn add_pools(page: &mut Page, standing: ResourceStatus<'_>) {
    let pools = &standing.tree.pools;
    let label = |branch: &Branch| format!("{{pool=\"{}\"}}", branch.pool.id);
    let is_up = |branch: &Branch, seated: &ScopedStatuses| of_member(standing, branch, seated) == 1;
    page.add(
        POOL_STATUS,
        pools.iter().map(|branch| {
            let is_online = matches!(standing.pool(branch).operating, "ONLINE" | "DEGRADED");
            (label(branch), u64::from(is_online))
        }),
    );
    for (family, are_backups) in [(ACTIVE_MEMBERS, false), (BACKUP_MEMBERS, true)] {
        let count = |branch: &Branch| {
            let members = branch.members.iter().filter(|(_, _, member)| member.is_backup == are_backups);
            members.filter(|seated| is_up(branch, seated)).count() as u64
        };
        page.add(family, pools.iter().map(|branch| (label(branch), count(branch))));
    }
    let members =
        || pools.iter().flat_map(|branch| branch.members.iter().map(move |seated| (branch, seated)));
    let labels = |branch: &Branch, (_, _, member): &ScopedStatuses| {
        format!("{{pool=\"{}\",member=\"{}\"}}", branch.pool.id, member.id)
    };
    let statuses =
        members().map(|(branch, seated)| (labels(branch, seated), of_member(standing, branch, seated)));
    page.add(MEMBER_STATUS, statuses);
    let weights = members().map(|(branch, seated)| (labels(branch, seated), u64::from(seated.2.weight)));
    page.add(MEMBER_WEIGHT, weights);
}

/// The number of a member's status.
fn of_member(standing: ResourceStatus<'_>, branch: &Branch, seated: &ScopedStatuses) -> u64 {
    match standing.member(branch, seated).operating {
        "ERROR" => 0,
        "ONLINE" | "NO_MONITOR" => 1,
        "DRAINING" => 3,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use metadata_store::Version;

    use super::*;
    use crate::{metadata::records::MachineRecord, plan::examples};

    fn stored<E>(last: u128, record: E) -> Stored<E> {
        Stored { project: String::new(), id: Uuid::from_u128(last), version: Version::ABSENT, record }
    }

    #[test]
    fn metrics_are_as_prometheus_and_octavias_users_expect_them() {
        let balancer = stored(1, examples::balancer());
        let pool = stored(2, examples::pool(balancer.id));
        let listeners = vec![stored(3, examples::listener(balancer.id, 80, Some(pool.id)))];
        let mut member = examples::member();
        member.id = Uuid::from_u128(4);
        let members = vec![("10.0.0.5:80".parse().unwrap(), Version::ABSENT, member)];
        let tree = Tree { balancer, listeners, pools: vec![Branch { pool, members }] };
        let machines = [("host-1".to_owned(), MachineRecord::default())].into();
        let sums = Sums { connections: 5, requests: 7, answers: [0, 6, 0, 0, 1, 0], ..Sums::default() };
        let text = text(&tree, &machines, &[(Uuid::from_u128(3), sums)].into());
        let (listener, pool) = (
            "listener=\"00000000-0000-0000-0000-000000000003\"",
            "pool=\"00000000-0000-0000-0000-000000000002\"",
        );
        for line in [
            "# TYPE octavia_loadbalancer_requests_total counter".to_owned(),
            "octavia_loadbalancer_requests_total 7".to_owned(),
            format!("octavia_listener_status{{{listener}}} 1"),
            format!("octavia_listener_connections_total{{{listener}}} 5"),
            format!("octavia_listener_http_responses_total{{{listener},code=\"2xx\"}} 6"),
            format!("octavia_pool_active_members{{{pool}}} 1"),
            format!("octavia_member_status{{{pool},member=\"00000000-0000-0000-0000-000000000004\"}} 1"),
        ] {
            assert!(text.lines().any(|own| own == line), "{line} not in\n{text}");
        }
    }
}
