//! Who gets in, who holds the data, and whose keys count.

use std::{net::IpAddr, sync::Arc};

use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;
use crate::NAMESPACE;

const HOUR: Duration = Duration::from_secs(3_600);
const ONCE: Ticket = Ticket { uses: 1, lifetime: HOUR, voter: false };

async fn editor() -> (TempDir, Editor) {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, HOUR).await.unwrap();
    let editor = Editor::new(Arc::new(store));
    editor.create_first_machine(&machine(1)).await.unwrap();
    (folder, editor)
}

fn machine(number: u8) -> Newcomer {
    let address = IpAddr::from([10, 0, 0, number]);
    Newcomer { name: format!("m{number}"), address, keys: keys(&format!("k{number}")) }
}

fn keys(key: &str) -> MachineKeys {
    MachineKeys::from([("flashdns-1".to_owned(), key.to_owned())])
}

async fn voters(editor: &Editor) -> Vec<u64> {
    editor.machines().await.unwrap().iter().filter(|it| it.voter).map(|it| it.number).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn of_many_machines_that_join_at_once_a_token_lets_in_as_many_as_it_is_for() {
    let (_folder, editor) = editor().await;
    editor.create_join_token("a", Ticket { uses: 3, ..ONCE }).await.unwrap();
    let mut joins = JoinSet::new();
    for number in 2..18 {
        let editor = editor.clone();
        joins.spawn(async move { editor.join("a", &machine(number)).await });
    }
    let joined = joins.join_all().await;
    assert_eq!(joined.iter().filter(|joined| joined.is_ok()).count(), 3);
    let refused = joined.iter().filter(|joined| matches!(joined, Err(JoinError::Used)));
    assert_eq!(refused.count(), 13);
    let numbers: Vec<_> = editor.machines().await.unwrap().iter().map(|machine| machine.number).collect();
    assert_eq!(numbers, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_has_lost_the_answer_gets_it_again_and_nobody_else_does() {
    let (_folder, editor) = editor().await;
    editor.create_join_token("a", ONCE).await.unwrap();
    let (joined, others) = editor.join("a", &machine(2)).await.unwrap();
    assert_eq!((joined.number, others.len()), (2, 1));
    assert_eq!(editor.join("a", &machine(2)).await.unwrap(), (joined, others));
    let thief = Newcomer { keys: keys("other"), ..machine(2) };
    assert!(matches!(editor.join("a", &thief).await, Err(JoinError::Used)));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_refused_has_changed_nothing() {
    let (_folder, editor) = editor().await;
    editor.create_join_token("a", ONCE).await.unwrap();
    editor.create_join_token("old", Ticket { lifetime: Duration::ZERO, ..ONCE }).await.unwrap();
    assert!(matches!(editor.join("b", &machine(2)).await, Err(JoinError::Unknown)));
    assert!(matches!(editor.join("old", &machine(2)).await, Err(JoinError::Expired)));
    let same_name = Newcomer { name: "m1".to_owned(), ..machine(2) };
    assert!(matches!(editor.join("a", &same_name).await, Err(JoinError::Name(_))));
    let same_address = Newcomer { address: machine(1).address, ..machine(2) };
    assert!(matches!(editor.join("a", &same_address).await, Err(JoinError::Address { .. })));
    assert_eq!(editor.machines().await.unwrap().len(), 1);
    assert!(editor.join("a", &machine(2)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_come_by_tokens_for_voters_alone_and_are_no_more_than_five() {
    let (_folder, editor) = editor().await;
    editor.create_join_token("plain", ONCE).await.unwrap();
    assert!(!editor.join("plain", &machine(2)).await.unwrap().0.voter);
    editor.create_join_token("a", Ticket { uses: 5, voter: true, ..ONCE }).await.unwrap();
    for number in 3..=7 {
        editor.join("a", &machine(number)).await.unwrap();
    }
    assert_eq!(voters(&editor).await, [1, 3, 4]);
    let machines = editor.machines().await.unwrap();
    let promote = async |number: usize| editor.promote_machine(&machines[number - 1]).await;
    assert!(matches!(promote(2).await, Err(EditError::NoVoter { .. })));
    for number in [5, 6, 6] {
        promote(number).await.unwrap();
    }
    assert!(matches!(promote(7).await, Err(EditError::Full { .. })));
    // Nobody follows a voter without leave, and nobody follows who was none.
    editor.remove_machine("m3", Some(2)).await.unwrap();
    editor.remove_machine("m2", Some(7)).await.unwrap();
    assert_eq!(voters(&editor).await, [1, 4, 5, 6]);
    editor.remove_machine("4", Some(7)).await.unwrap();
    assert_eq!(voters(&editor).await, [1, 5, 6, 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_named_until_their_machine_is_removed_and_never_after() {
    let (_folder, editor) = editor().await;
    let before = editor.machines_version().await.unwrap();
    editor.set_machine_keys(1, &keys("new")).await.unwrap();
    assert_eq!(editor.machines().await.unwrap()[0].keys, keys("new"));
    assert_ne!(editor.machines_version().await.unwrap(), before);
    editor.remove_machine("m1", None).await.unwrap();
    assert!(matches!(editor.set_machine_keys(1, &keys("again")).await, Err(EditError::Missing { .. })));
    assert_eq!(editor.machines().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn number_of_a_machine_that_is_gone_is_never_used_again() {
    let (_folder, editor) = editor().await;
    editor.create_join_token("a", Ticket { uses: 2, ..ONCE }).await.unwrap();
    editor.join("a", &machine(2)).await.unwrap();
    editor.remove_machine("m2", None).await.unwrap();
    assert!(matches!(editor.remove_machine("m2", None).await, Err(EditError::Missing { .. })));
    assert_eq!(editor.join("a", &machine(2)).await.unwrap().0.number, 3);
}
