//! The system project's bucket and key: creation, migration and isolation.

use lightningstor_proto::v1::EnsureSystemStorageRequest;
use metadata_store::MetadataStore as _;
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::feature_level::FeatureGate;
use uuid::Uuid;

use super::*;
use crate::{
    background::{
        access_keys,
        system::{State, reconcile},
    },
    metadata::keys,
};

/// The ID of this image is older than any bucket.
const IMAGE: &str = "/plasmavmc/01800000-0000-7000-8000-000000000000/disk";

async fn ensure(objects: &Objects) -> State {
    let request = EnsureSystemStorageRequest {
        bucket: "plasmavmc".to_owned(),
        access_key: "PK1".to_owned(),
        secret_key: "secret".to_owned(),
    };
    Box::pin(reconcile(objects, &request)).await.unwrap()
}

impl Owner {
    #[track_caller]
    fn expect(&self, project: &str, method: &str, path: &str, status: u16) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        Box::pin(async move {
            let has_data = method == "PUT" && path != "/plasmavmc";
            let data = "x".repeat(9_000);
            let body = if has_data { data.as_str() } else { "" };
            let response = self.send_as(Identity::for_project(project), method, path, (&[], body)).await;
            assert_eq!(response.status, status, "{caller}: {}", response.text);
            assert!(method != "GET" || status != 200 || response.text == data, "{caller}");
        })
    }

    async fn with_legacy_bucket(project: &str, paths: &[&str]) -> Self {
        let owner = Self::new().await;
        owner.cluster.settled().await;
        for path in ["/plasmavmc"].iter().chain(paths) {
            owner.expect(project, "PUT", path, 200).await;
        }
        owner
    }

    async fn allow_default(&self, project: &str) {
        let policy = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "100000000001"},
            "Action": "s3:*", "Resource": "arn:aws:s3:::plasmavmc/*"}}"#;
        let response =
            self.send_as(Identity::for_project(project), "PUT", "/plasmavmc?policy", (&[], policy)).await;
        assert_eq!(response.status, 204, "{}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_system_bucket_is_private_and_its_key_is_recreated() {
    let owner = Owner::new().await;
    owner.cluster.settled().await;
    let objects = &owner.objects;
    assert_eq!(ensure(objects).await, State::Ready);
    owner.expect(SYSTEM_PROJECT, "PUT", IMAGE, 200).await;
    owner.allow_default(SYSTEM_PROJECT).await;
    owner.expect(DEFAULT_PROJECT, "GET", IMAGE, 403).await;
    owner.expect(DEFAULT_PROJECT, "PUT", "/plasmavmc", 409).await;

    owner
        .send_as(Identity::for_project(SYSTEM_PROJECT), "PUT", "/plasmavmc/a", (&[], &"x".repeat(999)))
        .await;
    let bucket = objects.catalog.fetch_bucket("plasmavmc").await.unwrap().unwrap();
    assert!(objects.head(&bucket, "a").await.unwrap().inline.is_empty());

    let key = keys::access_key("PK1");
    access_keys::delete(objects, objects.store.fetch(&key).await.unwrap()).await.unwrap();
    assert_eq!(ensure(objects).await, State::Ready);
    objects.store.fetch(&key).await.unwrap();
    assert_eq!(objects.catalog.access_key("PK1").await.unwrap().unwrap().owner.project, SYSTEM_PROJECT);
}

#[tokio::test(flavor = "multi_thread")]
async fn plasmavmc_bucket_changes_owner_after_all_nodes_are_upgraded() {
    let owner = Owner::with_legacy_bucket(DEFAULT_PROJECT, &[IMAGE]).await;
    assert!(matches!(ensure(&owner.cluster.objects_with(FeatureGate::closed())).await, State::Blocked(_)));
    owner.expect(DEFAULT_PROJECT, "GET", IMAGE, 200).await;

    assert_eq!(ensure(&owner.objects).await, State::Ready);

    owner.expect(SYSTEM_PROJECT, "GET", IMAGE, 200).await;
    owner.expect(DEFAULT_PROJECT, "GET", IMAGE, 403).await;
    assert_eq!(owner.objects.quota_usage.project_usage(DEFAULT_PROJECT).await.unwrap().buckets.count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_bucket_stays_with_its_tenant_and_images_move_out() {
    let chunk = format!("/plasmavmc/backups/chunks/{}/{}", Uuid::now_v7(), "a".repeat(64));
    let own_object = "/plasmavmc/backups/shop.sql";
    for project in [DEFAULT_PROJECT, "shop"] {
        let owner = Owner::with_legacy_bucket(project, &[IMAGE, &chunk, own_object]).await;
        if project != DEFAULT_PROJECT {
            owner.allow_default(project).await;
        }

        assert_eq!(ensure(&owner.objects).await, State::Ready);

        for path in [IMAGE, &chunk] {
            owner.expect(SYSTEM_PROJECT, "GET", path, 200).await;
            owner.expect(project, "GET", path, 404).await;
            owner.expect(project, "PUT", path, 403).await;
        }
        owner.expect(SYSTEM_PROJECT, "GET", own_object, 404).await;
        owner.expect(project, "GET", own_object, 200).await;
        owner.expect(project, "DELETE", own_object, 204).await;
        owner.expect(project, "DELETE", "/plasmavmc", 204).await;
        owner.expect(project, "PUT", "/plasmavmc", 409).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_older_than_its_images_is_not_seized() {
    let newer_image = "/plasmavmc/0f000000-0000-7000-8000-000000000000/disk";
    let owner = Owner::with_legacy_bucket(DEFAULT_PROJECT, &[newer_image]).await;

    assert_eq!(ensure(&owner.objects).await, State::Ready);

    owner.expect(SYSTEM_PROJECT, "GET", newer_image, 200).await;
    owner.expect(DEFAULT_PROJECT, "PUT", "/plasmavmc/own", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_bucket_of_another_project_is_untouched() {
    let owner = Owner::with_legacy_bucket("shop", &[IMAGE]).await;

    assert_eq!(ensure(&owner.objects).await, State::Ready);

    owner.expect("shop", "GET", IMAGE, 200).await;
    owner.expect(SYSTEM_PROJECT, "GET", IMAGE, 404).await;
    owner.expect(SYSTEM_PROJECT, "PUT", IMAGE, 200).await;
}
