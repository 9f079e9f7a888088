//! Tests which evidence stops a voter.

use std::{collections::BTreeSet, future::ready};

use futures::FutureExt as _;
use photon_projects::Machine;
use photon_runtime::pki::create_key;
use tempfile::TempDir;

use super::*;
use crate::{ROSTER, build_roster, credentials::NODE_KEY};

struct Node {
    _dir: TempDir,
    store: CredentialStore,
    record: Machine,
}

impl Node {
    fn new(number: u8) -> Self {
        let dir = TempDir::new().unwrap();
        let store = CredentialStore::new(dir.path());
        store.write("photon-join-1.key", create_key().unwrap().as_bytes()).unwrap();
        let record = Machine {
            number: number.into(),
            name: format!("m{number}"),
            address: [10, 0, 0, number].into(),
            voter: number <= 3,
            may_vote: true,
            keys: [(NODE_KEY.to_owned(), sha256_hex(&store.node_public_key().unwrap()))].into(),
            joined_unix_ms: 0,
        };
        Self { _dir: dir, store, record }
    }

    fn key(&self) -> &str {
        &self.record.keys[NODE_KEY]
    }

    fn set_roster(&self, nodes: &[&Self]) {
        let roster = build_roster(nodes.iter().map(|node| &node.record));
        self.store.write(ROSTER, roster.text().as_bytes()).unwrap();
    }

    fn recover_without(&self, lost: &Self) {
        self.store.record_removal(&lost.record).unwrap();
        self.set_roster(&[self]);
    }

    fn stops(&self, running: &[&Self]) -> bool {
        let query = |address, key: String| {
            let node = running.iter().find(|node| node.record.address == address);
            ready(node.map(|node| Publisher(node.store.clone()).check(&key).unwrap()))
        };
        let roster = self.store.roster().unwrap();
        find_removal(&roster, self.key(), 0, query).now_or_never().unwrap().is_some()
    }
}

/// Three voters and a worker.
fn cloud() -> [Node; 4] {
    let nodes = [1, 2, 3, 4].map(Node::new);
    nodes.iter().for_each(|node| node.set_roster(&nodes.each_ref()));
    nodes
}

#[test]
fn only_a_notice_stops_a_voter() {
    let [m1, m2, m3, _worker] = cloud();
    m1.recover_without(&m2);
    assert!(m2.stops(&[&m1, &m3]));
    assert!(!m2.stops(&[&m3]));
    assert!(!m3.stops(&[&m1, &m2]), "a missing roster entry is no evidence");
}

#[test]
fn removed_voter_cannot_stop_survivors() {
    let [m1, m2, m3, _worker] = cloud();
    let replacement = Node::new(3);
    m1.set_roster(&[&m1, &m2, &replacement]);
    m3.recover_without(&m1);
    m3.recover_without(&m2);
    assert!(!m1.stops(&[&m3]), "the address is in the roster, but the key is not");
    assert!(!m2.stops(&[&m1, &m3]), "m2 has a stale roster, and m1 corrects it");
}

#[test]
fn worker_relays_notices_but_cannot_sign_or_alter_them() {
    let [m1, m2, m3, worker] = cloud();
    worker.recover_without(&m2);
    assert!(!m2.stops(&[&worker]));

    m1.recover_without(&m2);
    worker.store.write_files(m1.store.notices_file().as_slice()).unwrap();
    assert!(m2.stops(&[&worker]));

    for removed_key in [m2.key(), m3.key(), ""] {
        let mut altered = m1.store.notices().remove(0);
        altered.removed_key_sha256 = removed_key.to_owned();
        assert!(!notice::applies(&altered, m3.key(), &m3.store.roster().unwrap()));
    }
}

#[test]
fn backup_notice_takes_effect_only_in_a_rebuilt_cloud() {
    let [m1, m2, m3, _worker] = cloud();
    let backup = m1.store.notices_for_backup().unwrap();
    m1.store.write_files(backup.as_slice()).unwrap();
    assert_eq!(Publisher(m1.store.clone()).check("unknown").unwrap().notices, []);

    let rebuilt = Node::new(1);
    rebuilt.store.write_files(backup.as_slice()).unwrap();
    rebuilt.set_roster(&[&rebuilt]);
    assert!(m2.stops(&[&rebuilt, &m3]));

    let new_voter = Node::new(2);
    new_voter.set_roster(&[&rebuilt, &new_voter]);
    assert!(!new_voter.stops(&[&rebuilt]));
}

#[test]
fn rounds_are_bounded_and_reach_every_node() {
    let nodes: Vec<_> = (1..=14).map(Node::new).collect();
    let roster = build_roster(nodes.iter().map(|node| &node.record));
    let mut polled = BTreeSet::new();
    for round in 0..3 {
        let peers = select_peers(&roster, nodes[0].key(), round);
        assert!(peers.len() <= 2 + WORKERS_PER_ROUND);
        polled.extend(peers.into_iter().map(|peer| peer.address));
    }
    assert_eq!(polled.len(), 13);
}
