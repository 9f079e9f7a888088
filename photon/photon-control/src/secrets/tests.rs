//! Tests who gets which secrets.

use photon_cluster::{
    CredentialStore,
    secrets::{Peer, Peers},
};
use photon_runtime::{
    Role, Token,
    pki::{create_key, sha256_hex},
};
use serde_json::json;
use tempfile::TempDir;
use tonic::Code;

use super::{
    exchange::{Exchange, LocalNode, store_answers},
    link::{Answer, Query, signed_request},
};
use crate::JoinConfig;

struct Node {
    local: LocalNode,
    peer: Peer,
    _dir: TempDir,
}

impl Node {
    fn new(voter: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = CredentialStore::new(dir.path());
        store.write("photon-join-1.key", create_key().unwrap().as_bytes()).unwrap();
        let key_sha256 = sha256_hex(&store.node_public_key().unwrap());
        let peer = json!({"name": "n", "address": "127.0.0.1", "voter": voter, "key_sha256": key_sha256});
        let config =
            JoinConfig { name: "n".to_owned(), credentials: dir.path().into(), ..JoinConfig::default() };
        Self {
            local: Exchange::new(&config).unwrap().local,
            peer: serde_json::from_value(peer).unwrap(),
            _dir: dir,
        }
    }

    fn set_peers(&self, version: u64, nodes: &[&Self]) {
        let mut peers = Peers::new(version, []);
        peers.nodes.extend(nodes.iter().map(|node| node.peer.clone()));
        self.local.store.update_peers(&peers, None).unwrap();
    }

    fn set_token(&self, name: &str) -> Token {
        let token = Token::generate();
        self.local.store.lock_ledger().unwrap().record_token(name, Some((&token, Role::Admin))).unwrap();
        token
    }

    /// Sends `server` a request that is signed for `recipient`, and claims to be a voter.
    fn ask(&self, server: &Self, recipient: &Self) -> Result<Answer, Code> {
        let mut request = signed_request(&self.local.store, &recipient.peer.key_sha256).unwrap();
        request.query = serde_json::to_string(&Query { is_voter: true, ..Query::default() }).unwrap();
        server.local.answer(&request).map_err(|status| status.code())
    }
}

#[test]
fn only_listed_voters_get_the_operator_token() {
    let [server, voter, worker, removed] = [true, true, false, true].map(Node::new);
    server.set_peers(1, &[&server, &voter, &worker]);
    let token = server.set_token("admin");
    let has_token = |answer: Answer| serde_json::to_string(&answer).unwrap().contains(token.expose());

    assert_eq!(voter.ask(&server, &server).map(has_token), Ok(true));
    assert_eq!(worker.ask(&server, &server).map(has_token), Ok(false));
    assert_eq!(removed.ask(&server, &server).map(has_token), Err(Code::PermissionDenied));
    assert_eq!(voter.ask(&server, &worker).map(has_token), Err(Code::PermissionDenied));
}

#[test]
fn returning_voter_learns_of_a_removal_before_it_gets_the_secrets() {
    let [server, returning, worker, removed] = [true, true, false, true].map(Node::new);
    for node in [&returning, &worker, &removed] {
        node.set_peers(1, &[&server, &returning, &worker, &removed]);
    }
    server.set_peers(2, &[&server, &returning, &worker]);
    server.set_token("admin");
    worker.set_token("of-worker");
    removed.set_token("of-removed");

    let answers =
        [&removed, &worker, &server].map(|node| (node.peer.clone(), returning.ask(node, node).unwrap()));
    store_answers(&returning.local.store, answers.into()).unwrap();

    assert_eq!(returning.local.store.ledger().unwrap(), server.local.store.ledger().unwrap());
    assert_eq!(removed.ask(&returning, &returning).unwrap_err(), Code::PermissionDenied);
}
