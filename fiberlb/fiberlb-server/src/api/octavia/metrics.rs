//! Renders a load balancer's Prometheus metrics under the names that Octavia documents. Does no I/O.
//!
//! Octavia's metrics come from HAProxy, and many do not apply to FiberLB. The ones exported here have the
//! same meaning.

use std::{collections::BTreeMap, iter::once};

use uuid::Uuid;

use super::status::{MemberEntry, ResourceStatus};
use crate::{
    editor::Stored,
    metadata::records::ListenerRecord,
    proxy::STATUS_CLASSES,
    status::{NodeRecords, PoolTree, Tree},
    workers::TrafficTotals,
};

/// Name without `octavia_`, type, and help.
type Family = (&'static str, &'static str, &'static str);
/// A metric family, and the function that reads its value from traffic counters.
type TrafficMetric = (Family, fn(&TrafficTotals) -> u64);

const BALANCER_METRICS: [TrafficMetric; 3] = [
    (("loadbalancer_current_connections", "gauge", "Number of active sessions."), |sums| {
        sums.connections_open
    }),
    (("loadbalancer_connections_total", "counter", "Total number of created sessions."), |sums| {
        sums.connections
    }),
    (("loadbalancer_requests_total", "counter", "Total number of HTTP requests."), |sums| sums.requests),
];

const LISTENER_METRICS: [TrafficMetric; 6] = [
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

/// A document in the Prometheus text format, version 0.0.4.
#[derive(Debug, Default)]
struct Page(String);

impl Page {
    /// Appends a metric family from (labels, value) pairs. A family without values is omitted.
    fn add(&mut self, (name, kind, help): Family, values: impl Iterator<Item = (String, u64)>) {
        let lines: String =
            values.map(|(labels, value)| format!("octavia_{name}{labels} {value}\n")).collect();
        if !lines.is_empty() {
            let header = format!("# HELP octavia_{name} {help}\n# TYPE octavia_{name} {kind}\n");
            self.0.extend([header, lines]);
        }
    }
}

/// Renders the metrics of a load balancer. `traffic` has the counters of each listener.
pub(crate) fn render(tree: &Tree, nodes: &NodeRecords, traffic: &BTreeMap<Uuid, TrafficTotals>) -> String {
    let statuses = ResourceStatus::new(tree, nodes);
    let mut page = Page::default();
    let total = traffic.values().copied().fold(TrafficTotals::default(), TrafficTotals::plus);
    for (family, value) in BALANCER_METRICS {
        page.add(family, once((String::new(), value(&total))));
    }
    add_listeners(&mut page, statuses, traffic);
    add_pools(&mut page, statuses);
    page.0
}

fn add_listeners(page: &mut Page, statuses: ResourceStatus<'_>, traffic: &BTreeMap<Uuid, TrafficTotals>) {
    let label_and_sums = |listener: &Stored<ListenerRecord>| {
        let sums = traffic.get(&listener.id).copied().unwrap_or_default();
        (format!("listener=\"{}\"", listener.id), sums)
    };
    let listeners = &statuses.tree.listeners;
    page.add(
        LISTENER_STATUS,
        listeners.iter().map(|listener| {
            let status = match statuses.listener(listener).operating {
                "ONLINE" => 1,
                "DEGRADED" => 2,
                _ => 0,
            };
            (format!("{{{}}}", label_and_sums(listener).0), status)
        }),
    );
    for (family, value) in LISTENER_METRICS {
        let values = listeners.iter().map(label_and_sums);
        page.add(family, values.map(|(label, sums)| (format!("{{{label}}}"), value(&sums))));
    }
    let http_listeners =
        || listeners.iter().filter(|listener| listener.record.protocol.has_requests()).map(label_and_sums);
    page.add(HTTP_REQUESTS, http_listeners().map(|(label, sums)| (format!("{{{label}}}"), sums.requests)));
    let responses = http_listeners().flat_map(|(label, sums)| {
        let classes = STATUS_CLASSES.into_iter().zip(sums.answers);
        classes.map(move |(class, count)| (format!("{{{label},code=\"{class}\"}}"), count))
    });
    page.add(HTTP_RESPONSES, responses);
}

fn add_pools(page: &mut Page, statuses: ResourceStatus<'_>) {
    let pools = &statuses.tree.pools;
    let label = |branch: &PoolTree| format!("{{pool=\"{}\"}}", branch.pool.id);
    let is_up = |branch: &PoolTree, entry: &MemberEntry| member_status_value(statuses, branch, entry) == 1;
    page.add(
        POOL_STATUS,
        pools.iter().map(|branch| {
            let is_online = matches!(statuses.pool(branch).operating, "ONLINE" | "DEGRADED");
            (label(branch), u64::from(is_online))
        }),
    );
    for (family, are_backups) in [(ACTIVE_MEMBERS, false), (BACKUP_MEMBERS, true)] {
        let count = |branch: &PoolTree| {
            let members = branch.members.iter().filter(|(_, _, member)| member.is_backup == are_backups);
            members.filter(|entry| is_up(branch, entry)).count() as u64
        };
        page.add(family, pools.iter().map(|branch| (label(branch), count(branch))));
    }
    let members = || pools.iter().flat_map(|branch| branch.members.iter().map(move |entry| (branch, entry)));
    let labels = |branch: &PoolTree, (_, _, member): &MemberEntry| {
        format!("{{pool=\"{}\",member=\"{}\"}}", branch.pool.id, member.id)
    };
    let member_statuses = members()
        .map(|(branch, entry)| (labels(branch, entry), member_status_value(statuses, branch, entry)));
    page.add(MEMBER_STATUS, member_statuses);
    let weights = members().map(|(branch, entry)| (labels(branch, entry), u64::from(entry.2.weight)));
    page.add(MEMBER_WEIGHT, weights);
}

/// Returns the value of the `member_status` gauge.
fn member_status_value(statuses: ResourceStatus<'_>, branch: &PoolTree, entry: &MemberEntry) -> u64 {
    match statuses.member(branch, entry).operating {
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
    use crate::{metadata::records::NodeRecord, plan::examples};

    fn stored<E>(last: u128, record: E) -> Stored<E> {
        Stored { project: String::new(), id: Uuid::from_u128(last), version: Version::ABSENT, record }
    }

    #[test]
    fn renders_octavia_metrics_in_prometheus_format() {
        let balancer = stored(1, examples::balancer());
        let pool = stored(2, examples::pool(balancer.id));
        let listeners = vec![stored(3, examples::listener(balancer.id, 80, Some(pool.id)))];
        let mut member = examples::member();
        member.id = Uuid::from_u128(4);
        let members = vec![("10.0.0.5:80".parse().unwrap(), Version::ABSENT, member)];
        let tree = Tree { balancer, listeners, pools: vec![PoolTree { pool, members }] };
        let nodes = [("host-1".to_owned(), NodeRecord::default())].into();
        let sums = TrafficTotals {
            connections: 5,
            requests: 7,
            answers: [0, 6, 0, 0, 1, 0],
            ..TrafficTotals::default()
        };
        let text = render(&tree, &nodes, &[(Uuid::from_u128(3), sums)].into());
        let listener = "listener=\"00000000-0000-0000-0000-000000000003\"";
        let pool = "pool=\"00000000-0000-0000-0000-000000000002\"";
        for line in [
            "# TYPE octavia_loadbalancer_requests_total counter".to_owned(),
            "octavia_loadbalancer_requests_total 7".to_owned(),
            format!("octavia_listener_status{{{listener}}} 1"),
            format!("octavia_listener_connections_total{{{listener}}} 5"),
            format!("octavia_listener_http_responses_total{{{listener},code=\"2xx\"}} 6"),
            format!("octavia_pool_active_members{{{pool}}} 1"),
            format!("octavia_member_status{{{pool},member=\"00000000-0000-0000-0000-000000000004\"}} 1"),
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line} not in\n{text}");
        }
    }
}
