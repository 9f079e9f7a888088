//! Tests which claims take effect, and the files that follow from them.

use std::collections::BTreeSet;

use photon_runtime::pki::create_key;
use proptest::prelude::*;
use tempfile::TempDir;
use tonic::Code;

use super::{exchange::signed_request, *};
use crate::{build_roster, credentials::NODE_KEY};

fn ip(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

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
            address: ip(number),
            voter: number <= 3,
            may_vote: true,
            keys: [(NODE_KEY.to_owned(), store.node_key_sha256().unwrap())].into(),
            joined_unix_ms: 0,
        };
        Self { _dir: dir, store, record }
    }

    fn claim(&self, number: u8) {
        let member_ids = [("flaredb".to_owned(), self.record.number)].into();
        self.store.claim_address(self.record.address, ip(number), member_ids).unwrap();
    }

    fn call(&self, other: &Self) -> Result<(), Code> {
        let request = signed_request(&self.store, &self.store.claims()).unwrap();
        let response =
            ClaimService::new(other.store.clone()).answer(&request).map_err(|status| status.code())?;
        self.store.merge_claims(Claims::parse(&response.claims).unwrap()).unwrap();
        Ok(())
    }

    fn roster(&self) -> Vec<IpAddr> {
        self.store.roster().unwrap().machines.iter().map(|node| node.address).collect()
    }

    fn voters(&self) -> Vec<Voter> {
        serde_json::from_str::<Voters>(&self.store.read_text(MOVES_FILE).unwrap()).unwrap().voters
    }
}

/// Three voters and a worker, at .1 to .4.
fn cloud() -> [Node; 4] {
    let nodes = [1, 2, 3, 4].map(Node::new);
    let records = || nodes.iter().map(|node| &node.record);
    for node in &nodes {
        node.store.write(ROSTER, build_roster(records()).text().as_bytes()).unwrap();
        node.store.write_files(&[Peers::new(1, records()).to_file()]).unwrap();
    }
    nodes
}

#[test]
fn claim_reaches_roster_stores_and_records_through_a_third_node() {
    let nodes = cloud();
    nodes[0].claim(11);

    nodes[0].call(&nodes[3]).unwrap();
    nodes[1].call(&nodes[3]).unwrap();

    assert_eq!(nodes[1].roster(), [11, 2, 3, 4].map(ip));
    let moved = &nodes[1].voters()[0];
    assert_eq!(
        (moved.address, &moved.former_addresses, moved.member_ids["flaredb"]),
        (ip(11), &vec![ip(1)], 1)
    );
    let mut records = nodes.each_ref().map(|node| node.record.clone());
    assert_eq!(nodes[1].store.outdated_addresses(&records), [(1, ip(11))]);
    records[0].address = ip(21);
    assert_eq!(nodes[1].store.outdated_addresses(&records), [], "the record is newer than the claim");
}

#[test]
fn swap_takes_effect_when_both_claims_are_known() {
    let nodes = cloud();
    nodes[0].claim(2);
    nodes[1].claim(1);

    nodes[0].call(&nodes[2]).unwrap();
    assert_eq!(nodes[2].roster(), [1, 2, 3, 4].map(ip));
    nodes[1].call(&nodes[2]).unwrap();
    assert_eq!(nodes[2].roster(), [2, 1, 3, 4].map(ip));
}

#[test]
fn outsider_and_forger_move_no_node() {
    let nodes = cloud();
    let outsider = Node::new(1);
    outsider.claim(66);
    nodes[0].claim(11);
    let forged = nodes[0].store.claims().text().replace("10.0.0.11", "10.0.0.66");

    assert_eq!(outsider.call(&nodes[1]), Err(Code::PermissionDenied));
    nodes[1].store.merge_claims(outsider.store.claims()).unwrap();
    nodes[1].store.merge_claims(Claims::parse(&forged).unwrap()).unwrap();

    assert_eq!(nodes[1].roster(), [1, 2, 3, 4].map(ip));
    assert!(nodes[1].store.claims().is_empty());
}

#[test]
fn worker_cannot_redirect_a_store_member() {
    let nodes = cloud();
    nodes[3].store.claim_address(ip(1), ip(66), [("flaredb".to_owned(), 1)].into()).unwrap();

    nodes[3].call(&nodes[1]).unwrap();

    assert_eq!(nodes[1].voters(), [1, 2, 3].map(ip).map(Voter::at));
}

#[test]
fn running_node_supersedes_a_claim_that_its_files_have_lost() {
    let nodes = cloud();
    nodes[0].claim(11);
    nodes[0].claim(21);
    nodes[0].call(&nodes[1]).unwrap();
    nodes[0].store.write(CLAIMS_FILE, b"damaged").unwrap();
    nodes[0].claim(31);

    nodes[0].call(&nodes[1]).unwrap();
    nodes[0].store.confirm_address(ip(31)).unwrap();
    nodes[0].call(&nodes[1]).unwrap();

    assert_eq!(nodes[1].roster()[0], ip(31));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_two_nodes_ever_share_an_address(
        targets in prop::array::uniform4(1..7_u8),
        calls in prop::collection::vec((0..4_usize, 0..4_usize), 0..8),
    ) {
        let nodes = cloud();
        for (node, target) in nodes.iter().zip(targets) {
            node.claim(target);
        }

        for (caller, recipient) in calls {
            nodes[caller].call(&nodes[recipient]).unwrap();
            prop_assert_eq!(BTreeSet::from_iter(nodes[recipient].roster()).len(), 4);
        }
        for node in &nodes {
            node.call(&nodes[0]).unwrap();
        }

        if BTreeSet::from(targets).len() == 4 {
            prop_assert_eq!(nodes[0].roster(), targets.map(ip));
        }
    }
}
