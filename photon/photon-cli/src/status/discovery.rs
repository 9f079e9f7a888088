//! Discovers the processes of a multi-node cloud. A context lists only one node's processes, as of the time
//! it was written.

use std::{collections::BTreeSet, net::SocketAddr, path::Path};

use photon_runtime::roster::Roster;
use photon_up::layout::JoinService;

use super::probe::Kind;

type Processes = BTreeSet<(Kind, String)>;

/// Expands `configured` to all nodes if a roster file is next to the CA certificate, as in a node's data
/// directory. The roster is available even when the databases are down.
pub(super) fn discover_processes(configured: Processes, ca: &Path) -> Processes {
    match Roster::read(&ca.with_file_name(photon_join::ROSTER)) {
        Ok(roster) => expand_to_roster(configured, &roster),
        Err(_no_roster) => configured,
    }
}

/// Expands each service to every node in the roster, and drops the database members of removed nodes.
fn expand_to_roster(configured: Processes, roster: &Roster) -> Processes {
    let addresses = || roster.machines.iter().map(|node| node.address);
    let on_all_nodes =
        |kind, port| addresses().map(move |ip| (kind, format!("https://{}", SocketAddr::new(ip, port))));
    let mut processes: Processes = on_all_nodes(Kind::Join, JoinService::USUAL.port).collect();
    for (kind, endpoint) in configured {
        let socket = endpoint.strip_prefix("https://").and_then(|socket| socket.parse::<SocketAddr>().ok());
        match (kind, socket) {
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
    use photon_runtime::roster::RosterNode;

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
        assert_eq!(
            expand_to_roster(configured.into(), &Roster { machines: vec![roster_entry(2), roster_entry(3)] }),
            expected.into()
        );
    }
}
