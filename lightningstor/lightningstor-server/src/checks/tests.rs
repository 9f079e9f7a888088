//! Tests predictions on single-process clusters, whose disks stand in for nodes.

use photon_projects::SYSTEM_PROJECT;
use uuid::Uuid;

use super::{buckets::Buckets, *};
use crate::{
    background::doctor::tests::{head, put},
    metadata::{keys, records::BucketRecord},
    storage::placement::{
        ErasureCode::{self, Copies, TwoAndOne},
        Power::{Lost, Off, On},
    },
    test_cluster::{TestCluster, wait_for},
};

async fn start(disks: usize, code: ErasureCode) -> TestCluster {
    let cluster = TestCluster::new(disks, code).await;
    cluster.settled().await;
    cluster
}

fn checks(cluster: &TestCluster, backend: Backend) -> Checks {
    Checks::new(&cluster.blocks, &cluster.store, backend, "http://127.0.0.1:1")
}

/// All disks are on `n1`.
fn without(lost: &str) -> NodeLoss {
    NodeLoss::new(vec![Node::new("n1", "127.0.0.1"), Node::new("n2", "127.0.0.2")], &[lost])
}

async fn add_bucket(cluster: &TestCluster, project: &str, name: &str, objects: &[&str]) -> Uuid {
    let bucket = BucketRecord { id: Uuid::now_v7(), project: project.to_owned(), ..BucketRecord::default() };
    put(cluster, keys::bucket(name), metadata_store::encode(&bucket).unwrap()).await;
    for key in objects {
        put(cluster, keys::object(bucket.id, key), head(cluster.write(20_000).await.0)).await;
    }
    bucket.id
}

/// `powers` is in the order of the test cluster's disks.
async fn assess(cluster: &TestCluster, powers: &[Power]) -> Assessment {
    let snapshot = Snapshots::default().get(&cluster.blocks, Duration::ZERO).await;
    let mut outage = powers.to_vec();
    for (number, power) in powers.iter().enumerate() {
        outage[snapshot.survey.view.index_of(cluster.id(number)).unwrap()] = *power;
    }
    Assessment::new(snapshot, outage)
}

async fn data_impacts(cluster: &TestCluster, powers: &[Power]) -> Vec<Impact> {
    checks(cluster, Backend::Flaredb).data_impacts(&assess(cluster, powers).await).await
}

fn outcomes(impacts: &[Impact]) -> Vec<(&str, Outcome)> {
    impacts.iter().map(|impact| (impact.name.as_str(), impact.outcome())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_are_named_and_garbage_is_ignored() {
    let cluster = start(3, TwoAndOne).await;
    add_bucket(&cluster, "default", "empty", &[]).await;
    let (block, _) = cluster.write(20_000).await;
    assert_eq!(data_impacts(&cluster, &[Lost, Lost, On]).await, []);

    let bucket = add_bucket(&cluster, "shop", "photos", &["a"]).await;
    put(&cluster, keys::version(bucket, "a", 1), head(block)).await;

    assert_eq!(data_impacts(&cluster, &[Lost, On, On]).await, []);
    assert_eq!(outcomes(&data_impacts(&cluster, &[Lost, Off, On]).await), [("photos", Outcome::Unavailable)]);
    let impacts = data_impacts(&cluster, &[Lost, Lost, On]).await;
    assert_eq!(outcomes(&impacts), [("photos", Outcome::Lost)]);
    assert_eq!(impacts[0].reason, "2 objects would have too few shards or copies");
    assert_eq!(impacts[0].project_id, "shop");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_system_objects_refer_to_images() {
    let cluster = start(1, Copies).await;
    add_bucket(&cluster, SYSTEM_PROJECT, "images", &["one/disk", "one/kernel", "backups/chunks/a"]).await;
    add_bucket(&cluster, "default", "mirror", &["two/disk"]).await;

    for (power, expected) in [(Off, vec!["image/one"]), (Lost, vec!["image-lost/one", "image/one"])] {
        let impacts = data_impacts(&cluster, &[power]).await;
        let references: Vec<_> = impacts.into_iter().flat_map(|impact| impact.references).collect();
        assert_eq!(references, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_objects_give_an_upper_bound() {
    let cluster = start(1, Copies).await;
    add_bucket(&cluster, "default", "photos", &["a", "b"]).await;
    let assessment = assess(&cluster, &[Lost]).await;
    let scan = Buckets::scan(cluster.blocks.disks(), &cluster.store, &assessment.snapshot.survey, 1).await;
    assessment.snapshot.buckets.set(scan).unwrap();

    let impacts = checks(&cluster, Backend::Flaredb).data_impacts(&assessment).await;

    assert_eq!(outcomes(&impacts), [("some objects", Outcome::Lost)]);
    assert!(impacts[0].reason.starts_with("up to 1 MiB"), "{impacts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_answers_share_a_snapshot_and_list_no_objects() {
    let cluster = start(2, Copies).await;
    add_bucket(&cluster, "default", "photos", &["a"]).await;
    let checks = checks(&cluster, Backend::Flaredb);
    let nodes = without("n2");

    let first = checks.assess(&nodes, Duration::MAX).await.unwrap();
    let second = checks.assess(&nodes, Duration::MAX).await.unwrap();

    assert!(Arc::ptr_eq(&first.snapshot, &second.snapshot));
    assert_eq!(checks.data_impacts(&first).await, []);
    assert!(!first.snapshot.buckets.initialized());
}

#[tokio::test(flavor = "multi_thread")]
async fn first_upload_is_seen_at_once() {
    let cluster = start(1, Copies).await;
    let checks = checks(&cluster, Backend::Flaredb);
    let all = ("all objects", Outcome::Unavailable);
    assert_eq!(outcomes(&checks.predict(&without("n1")).await.unwrap()), [all]);

    add_bucket(&cluster, "default", "photos", &["a"]).await;

    let impacts = checks.predict(&without("n1")).await.unwrap();
    assert_eq!(outcomes(&impacts), [all, ("photos", Outcome::Lost)]);
    assert!(impacts.iter().all(|impact| !impact.is_expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_depend_only_on_their_own_metadata_store() {
    let cluster = start(1, Copies).await;
    for (backend, lost, expected) in [
        (Backend::Flaredb, "n2", Some(Outcome::Unavailable)),
        (Backend::Chainfire, "n2", None),
        (Backend::Embedded, "n2", None),
        (Backend::Embedded, "n1", Some(Outcome::Lost)),
    ] {
        let mut nodes = without(lost);
        nodes.stores_without_quorum.push("flaredb".to_owned());

        let impacts = checks(&cluster, backend).predict(&nodes).await.unwrap();

        assert_eq!(impacts.first().map(Impact::outcome), expected, "{backend:?} without {lost}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_lost_with_their_metadata_store() {
    let cluster = start(1, Copies).await;
    let mut nodes = without("n2");
    nodes.earlier.push(Impact::new(Kind::Quorum, Outcome::Lost, "FlareDB", "").with_ids("", "flaredb"));

    let impacts = checks(&cluster, Backend::Flaredb).predict(&nodes).await.unwrap();

    assert_eq!(outcomes(&impacts), [("all objects", Outcome::Lost)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_uploads_are_expected_while_objects_stay_readable() {
    let cluster = start(3, Copies).await;
    let checks = checks(&cluster, Backend::Flaredb);

    assert_eq!(checks.upload_impact(&assess(&cluster, &[Lost, On, On]).await), None);
    assert!(checks.upload_impact(&assess(&cluster, &[Lost, Off, On]).await).unwrap().is_expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_copy_on_full_disk_does_not_count() {
    let cluster = start(2, Copies).await;
    add_bucket(&cluster, "default", "photos", &["a"]).await;
    let cluster = cluster.restart_with_full_disk(2, Copies, Some(0)).await;
    assert_eq!(data_impacts(&cluster, &[On, Lost]).await, []);
    let disk = &cluster.disks()[0];

    std::fs::write(disk.disk().folder().join("00000001.extent"), "").unwrap();
    wait_for("the scrub finds the damage", || disk.has_damage()).await;

    assert_eq!(outcomes(&data_impacts(&cluster, &[On, Lost]).await), [("photos", Outcome::Lost)]);
    assert_eq!(data_impacts(&cluster, &[Lost, On]).await, []);
    let mut assessment = assess(&cluster, &[On, Lost]).await;
    let snapshot = Arc::get_mut(&mut assessment.snapshot).unwrap();
    assert_eq!(snapshot.survey.model.health(&snapshot.census).tolerance, 0);
    // The totals include the damaged copy, so they are no substitute for the census.
    snapshot.census.clear();
    let impacts = checks(&cluster, Backend::Flaredb).data_impacts(&assessment).await;
    assert_eq!(outcomes(&impacts), [("some objects", Outcome::Unknown)]);
}

#[test]
fn host_omits_scheme_port_and_brackets() {
    assert_eq!(host("https://10.0.0.1:7202"), "10.0.0.1");
    assert_eq!(host("https://[fd00::1]:7202"), "fd00::1");
    assert_eq!(host("n1:7202"), "n1");
}
