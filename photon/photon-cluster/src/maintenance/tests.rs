//! Tests the quorum rule and the record of absences.

use std::time::Duration;

use metadata_store::EmbeddedStore;

use super::{Absence::*, *};
use crate::{
    CONTROL_NAMESPACE,
    problems::quorum::tests::{nodes, rows},
};

#[test]
fn absence_needs_a_majority_of_real_votes() {
    // The first node leaves. See `rows` for the letters.
    for (chainfire, allows_maintenance, allows_removal) in [
        ("V", false, false),
        ("VV", false, true),
        ("VL", false, false),
        ("LV", false, true),
        ("VVV", true, true),
        ("vVV", true, true),
        ("VVv", false, false),
        ("VVL", false, true),
        ("VVVv", false, true),
        ("VVVVv", true, true),
        ("VVVvv", false, false),
    ] {
        let nodes = nodes(chainfire.len());
        let rows = [rows("flaredb", &"V".repeat(nodes.len())), rows("chainfire", chainfire)].concat();
        let allows = |absence| Absences::default().begin(&nodes[0], absence, &nodes, &rows).is_ok();
        assert_eq!([Maintenance, Removal].map(allows), [allows_maintenance, allows_removal], "{chainfire}");
    }
}

#[test]
fn exactly_a_minority_can_be_in_maintenance() {
    for count in 1..=5 {
        let nodes = nodes(count);
        let rows = rows("flaredb", &"V".repeat(count));
        let mut absences = Absences::default();
        let admitted = nodes.iter().filter(|node| absences.begin(node, Maintenance, &nodes, &rows).is_ok());
        assert_eq!(admitted.count(), (count - 1) / 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_of_two_concurrent_requests_conflicts() {
    let dir = tempfile::tempdir().unwrap();
    let store = EmbeddedStore::open(dir.path(), CONTROL_NAMESPACE, Duration::from_secs(60)).await.unwrap();
    let mut nodes = nodes(3);
    let rows = rows("flaredb", "VVV");
    let mut first = Absences::read(&store).await.unwrap();
    let mut second = Absences::read(&store).await.unwrap();
    first.begin(&nodes[1], Maintenance, &nodes, &rows).unwrap();
    second.begin(&nodes[2], Removal, &nodes, &rows).unwrap();

    first.write(&store).await.unwrap();

    assert!(matches!(second.write(&store).await, Err(StoreError::Conflict(_))));
    let mut retry = Absences::read(&store).await.unwrap();
    let error = retry.begin(&nodes[2], Removal, &nodes, &rows).unwrap_err();
    assert!(error.to_string().contains("end the maintenance of m2"), "{error}");
    assert_eq!(serde_json::to_string(&retry).unwrap(), r#"{"nodes":{"key2":"maintenance"}}"#);
    assert_eq!(problems(&store, &build_roster(&nodes).machines).await.unwrap()[0].id, "maintenance/m2");
    nodes[1].keys.insert(NODE_KEY.to_owned(), "rejoined".to_owned());
    assert_eq!(problems(&store, &build_roster(&nodes).machines).await.unwrap(), []);
}
