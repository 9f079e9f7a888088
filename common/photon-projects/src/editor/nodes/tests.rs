//! Tests of node joins, voter selection and node keys.

use std::{net::IpAddr, sync::Arc};

use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;
use crate::NAMESPACE;

const HOUR: Duration = Duration::from_secs(3_600);
const SINGLE_USE: JoinTokenSpec = JoinTokenSpec { uses: 1, lifetime: HOUR, voter: false };

async fn editor() -> (TempDir, Editor) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, HOUR).await.unwrap();
    let editor = Editor::new(Arc::new(store));
    editor.create_first_machine(&new_node(1)).await.unwrap();
    (dir, editor)
}

fn new_node(number: u8) -> JoiningNode {
    let address = IpAddr::from([10, 0, 0, number]);
    JoiningNode { name: format!("m{number}"), address, keys: keys(&format!("k{number}")) }
}

fn keys(key: &str) -> MachineKeys {
    MachineKeys::from([("flashdns-1".to_owned(), key.to_owned())])
}

async fn voters(editor: &Editor) -> Vec<u64> {
    editor.machines().await.unwrap().iter().filter(|node| node.voter).map(|node| node.number).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_joins_respect_token_use_limit() {
    let (_dir, editor) = editor().await;
    editor.create_join_token("a", JoinTokenSpec { uses: 3, ..SINGLE_USE }).await.unwrap();
    let mut joins = JoinSet::new();
    for number in 2..18 {
        let editor = editor.clone();
        joins.spawn(async move { editor.join("a", &new_node(number)).await });
    }
    let results = joins.join_all().await;
    assert_eq!(results.iter().filter(|results| results.is_ok()).count(), 3);
    let rejections = results.iter().filter(|result| matches!(result, Err(JoinError::Used)));
    assert_eq!(rejections.count(), 13);
    let numbers: Vec<_> = editor.machines().await.unwrap().iter().map(|node| node.number).collect();
    assert_eq!(numbers, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn join_is_idempotent_only_for_same_node() {
    let (_dir, editor) = editor().await;
    editor.create_join_token("a", SINGLE_USE).await.unwrap();
    let (node, others) = editor.join("a", &new_node(2)).await.unwrap();
    assert_eq!((node.number, others.len()), (2, 1));
    assert_eq!(editor.join("a", &new_node(2)).await.unwrap(), (node, others));
    let impostor = JoiningNode { keys: keys("other"), ..new_node(2) };
    assert!(matches!(editor.join("a", &impostor).await, Err(JoinError::Used)));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_join_changes_nothing() {
    let (_dir, editor) = editor().await;
    editor.create_join_token("a", SINGLE_USE).await.unwrap();
    editor.create_join_token("old", JoinTokenSpec { lifetime: Duration::ZERO, ..SINGLE_USE }).await.unwrap();
    assert!(matches!(editor.join("b", &new_node(2)).await, Err(JoinError::Unknown)));
    assert!(matches!(editor.join("old", &new_node(2)).await, Err(JoinError::Expired)));
    let same_name = JoiningNode { name: "m1".to_owned(), ..new_node(2) };
    assert!(matches!(editor.join("a", &same_name).await, Err(JoinError::Name(_))));
    let same_address = JoiningNode { address: new_node(1).address, ..new_node(2) };
    assert!(matches!(editor.join("a", &same_address).await, Err(JoinError::Address { .. })));
    assert_eq!(editor.machines().await.unwrap().len(), 1);
    assert!(editor.join("a", &new_node(2)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_need_voter_token_and_are_limited_to_five() {
    let (_dir, editor) = editor().await;
    editor.create_join_token("plain", SINGLE_USE).await.unwrap();
    assert!(!editor.join("plain", &new_node(2)).await.unwrap().0.voter);
    editor.create_join_token("a", JoinTokenSpec { uses: 5, voter: true, ..SINGLE_USE }).await.unwrap();
    for number in 3..=7 {
        editor.join("a", &new_node(number)).await.unwrap();
    }
    assert_eq!(voters(&editor).await, [1, 3, 4]);
    let nodes = editor.machines().await.unwrap();
    let promote = async |number: usize| editor.promote_machine(&nodes[number - 1]).await;
    assert!(matches!(promote(2).await, Err(EditError::NoVoter { .. })));
    for number in [5, 6, 6] {
        promote(number).await.unwrap();
    }
    assert!(matches!(promote(7).await, Err(EditError::Full { .. })));
    // A successor is promoted only if it may vote and the removed node was a voter.
    editor.remove_machine("m3", Some(2)).await.unwrap();
    editor.remove_machine("m2", Some(7)).await.unwrap();
    assert_eq!(voters(&editor).await, [1, 4, 5, 6]);
    editor.remove_machine("4", Some(7)).await.unwrap();
    assert_eq!(voters(&editor).await, [1, 5, 6, 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_cannot_be_set_after_node_removal() {
    let (_dir, editor) = editor().await;
    let old_version = editor.machines_version().await.unwrap();
    editor.set_machine_keys(1, &keys("new")).await.unwrap();
    assert_eq!(editor.machines().await.unwrap()[0].keys, keys("new"));
    assert_ne!(editor.machines_version().await.unwrap(), old_version);
    editor.remove_machine("m1", None).await.unwrap();
    assert!(matches!(editor.set_machine_keys(1, &keys("again")).await, Err(EditError::Missing { .. })));
    assert_eq!(editor.machines().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_numbers_are_not_reused() {
    let (_dir, editor) = editor().await;
    editor.create_join_token("a", JoinTokenSpec { uses: 2, ..SINGLE_USE }).await.unwrap();
    editor.join("a", &new_node(2)).await.unwrap();
    editor.remove_machine("m2", None).await.unwrap();
    assert!(matches!(editor.remove_machine("m2", None).await, Err(EditError::Missing { .. })));
    assert_eq!(editor.join("a", &new_node(2)).await.unwrap().0.number, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_token_is_pruned_after_many_valid_ones() {
    let (_dir, editor) = editor().await;
    let valid = JoinTokenRecord {
        created_unix_ms: 0,
        uses: 1,
        expires_unix_ms: unix_ms() + millis(HOUR),
        voter: false,
        owner: None,
    };
    let expired =
        JoinTokenRecord { created_unix_ms: 0, uses: 1, expires_unix_ms: 1, voter: false, owner: None };
    let mut change = Change::default();
    for index in 0..PRUNE_BATCH_MAX {
        change.create(records::join_token(&format!("a{index}")), &valid).unwrap();
    }
    change.create(records::join_token("z"), &expired).unwrap();
    editor.0.commit(change.into()).await.unwrap();

    editor.create_join_token("b", SINGLE_USE).await.unwrap();

    let remaining = editor.scan_all(records::JOIN_TOKENS).await.unwrap();
    assert_eq!(remaining.len(), PRUNE_BATCH_MAX + 1);
    assert!(remaining.iter().all(|entry| entry.key != records::join_token("z")));
}

#[tokio::test(flavor = "multi_thread")]
async fn token_from_the_future_is_refused() {
    let (_dir, editor) = editor().await;
    let created_unix_ms = unix_ms() + 2 * millis(HOUR);
    let token =
        JoinTokenRecord { created_unix_ms, uses: 1, expires_unix_ms: u64::MAX, voter: false, owner: None };
    let mut change = Change::default();
    change.create(records::join_token("a"), &token).unwrap();
    editor.0.commit(change.into()).await.unwrap();

    assert!(matches!(editor.join("a", &new_node(2)).await, Err(JoinError::Expired)));
}
