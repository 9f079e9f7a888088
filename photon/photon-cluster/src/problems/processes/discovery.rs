//! Discovers the processes of a multi-node cloud. A context lists only one node's processes, as of the time
//! it was written.

use std::collections::BTreeSet;

use http::Uri;
use photon_runtime::{operator::Context, roster::RosterNode};

use super::{API_PORT, probe::Kind, socket_of, url};

type Processes = BTreeSet<(Kind, String)>;

/// Returns a context's processes on all nodes. The roster is available even when the databases are down.
pub(super) fn discover_processes(context: &Context, roster: &[RosterNode]) -> Processes {
    let mut configured = Processes::new();
    for (kind, endpoints) in
        [(Kind::ChainFire, &context.chainfire_endpoints), (Kind::FlareDb, &context.flaredb_endpoints)]
    {
        configured.extend(endpoints.iter().map(|endpoint| (kind, endpoint.clone())));
        if let Some(port) = endpoints.first().and_then(|first| first.parse::<Uri>().ok()?.port_u16()) {
            let voters = roster.iter().filter(|node| node.voter);
            configured.extend(voters.map(|node| (kind, url(node.address, port))));
        }
    }
    for (kind, list) in [
        (Kind::FlashDns, &context.flashdns_endpoint),
        (Kind::LightningStor, &context.lightningstor_endpoint),
        (Kind::FiberLb, &context.fiberlb_endpoint),
        (Kind::PrismNet, &context.prismnet_endpoint),
        (Kind::PlasmaVmc, &context.plasmavmc_endpoint),
    ] {
        let endpoints = list.iter().flat_map(|list| list.split(','));
        configured.extend(endpoints.map(|endpoint| (kind, endpoint.trim().to_owned())));
    }
    if roster.is_empty() || configured.is_empty() { configured } else { expand_to_roster(configured, roster) }
}

/// Expands each service to every node in the roster, and drops the database members of removed nodes.
fn expand_to_roster(configured: Processes, roster: &[RosterNode]) -> Processes {
    let addresses = || roster.iter().map(|node| node.address);
    let on_all_nodes = |kind, port| addresses().map(move |ip| (kind, url(ip, port)));
    let mut processes: Processes = on_all_nodes(Kind::Join, API_PORT).collect();
    for (kind, endpoint) in configured {
        match (kind, socket_of(&endpoint)) {
            (Kind::ChainFire | Kind::FlareDb, Some(socket)) => {
                processes.extend(addresses().any(|ip| ip == socket.ip()).then_some((kind, endpoint)));
            }
            (_, Some(socket)) => processes.extend(on_all_nodes(kind, socket.port())),
            (_, None) => processes.extend([(kind, endpoint)]),
        }
    }
    processes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansion_covers_all_nodes_and_drops_removed_ones() {
        let roster_entry = |number| RosterNode {
            name: String::new(),
            address: [10, 0, 0, number].into(),
            voter: true,
            keys: [].into(),
        };
        let process = |kind, suffix: &str| (kind, format!("https://10.0.0.{suffix}"));
        let configured = [
            process(Kind::FlareDb, "1:7001"),
            process(Kind::FlareDb, "2:7001"),
            process(Kind::FlashDns, "2:7201"),
        ];
        let expected = [
            process(Kind::FlareDb, "2:7001"),
            process(Kind::FlashDns, "2:7201"),
            process(Kind::FlashDns, "3:7201"),
            process(Kind::Join, "2:7206"),
            process(Kind::Join, "3:7206"),
        ];
        assert_eq!(expand_to_roster(configured.into(), &[roster_entry(2), roster_entry(3)]), expected.into());
    }
}
