//! Per-project budgets, and the protection of locks from scoped keys.

use http::Extensions;
use lightningstor_sigv4::AuthType;
use metadata_store::{MetadataStore as _, Version};
use photon_runtime::feature_level::FeatureGate;
use time::{Duration, format_description::well_known::Rfc3339};

use super::*;
use crate::{
    accounting::budgets::Limits,
    metadata::{
        keys,
        records::{BucketRecord, KeyScope},
    },
    s3::identity::{Signature, SignatureVersion},
};

impl Owner {
    async fn limit(&self, limits: Limits) {
        self.objects.budgets.set(DEFAULT_PROJECT, limits).await.unwrap();
    }

    async fn configure_locks(&self, rule: &str) -> TestResponse {
        self.enable_versioning().await;
        let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
        let document = format!("<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>");
        self.send("PUT", "?object-lock", &[], &document).await
    }
}

fn identity(scope: Option<KeyScope>, is_operator: bool) -> Identity {
    Identity::from(Signature {
        owner: Arc::new(DEFAULT_PROJECT.into()),
        is_read_only: false,
        is_operator,
        scope: scope.map(Arc::new),
        access_key: "PK2".to_owned(),
        version: SignatureVersion::V4,
        auth_type: AuthType::Header,
        signed_at: OffsetDateTime::now_utc(),
        payload: "UNSIGNED-PAYLOAD".to_owned(),
    })
}

#[track_caller]
fn assert_over_budget(response: &TestResponse, option: &str) {
    assert_eq!(response.status, 403, "{}", response.text);
    assert!(response.text.contains("QuotaExceeded") && response.text.contains(option), "{}", response.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn record_budget_counts_every_record_and_allows_deletion() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    let empty = owner.objects.budgets.measure(DEFAULT_PROJECT).await.unwrap();
    owner.limit(Limits { records: Some(3), ..Limits::default() }).await;
    let version = owner.send("PUT", "/a", &[], "data").await;
    let upload = owner.send("POST", "/b?uploads", &[], "").await.text;
    let upload = upload.split("UploadId>").nth(1).unwrap().trim_end_matches("</");

    let part = format!("/b?partNumber=1&uploadId={upload}");
    for (method, path) in [("PUT", "/c"), ("DELETE", "/absent"), ("POST", "/c?uploads"), ("PUT", &part)] {
        assert_over_budget(&owner.send(method, path, &[], "").await, "--storage-records");
    }
    let copy = owner.send("PUT", "/c", &[("x-amz-copy-source", "photos/a")], "").await;
    assert_over_budget(&copy, "--storage-records");
    for path in ["/other", "/other/a"] {
        assert_eq!(owner.send_as(Identity::for_project("shop"), "PUT", path, (&[], "")).await.status, 200);
    }

    let marker = owner.send("DELETE", "/a", &[], "").await;
    assert_eq!(marker.status, 204);
    for response in [marker, version] {
        owner.send("DELETE", &format!("/a?versionId={}", response.header("x-amz-version-id")), &[], "").await;
    }
    owner.send("DELETE", &format!("/b?uploadId={upload}"), &[], "").await;
    assert_eq!(owner.objects.budgets.measure(DEFAULT_PROJECT).await.unwrap(), empty);

    let markers = (0..20).map(async |number| owner.send("DELETE", &format!("/{number}"), &[], "").await);
    let responses = futures::future::join_all(markers).await;
    assert_eq!(responses.iter().filter(|response| response.status == 204).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_budget_counts_inline_data_tags_and_settings() {
    let owner = Owner::new().await;
    owner.cluster.settled().await;
    owner.limit(Limits { record_bytes: Some(10_000), ..Limits::default() }).await;
    let inline = "x".repeat(8_000);
    owner.put("a", &[], &inline).await;
    owner.put("a", &[], &inline).await;
    owner.put("on-disk", &[], &inline.repeat(2)).await;
    assert_over_budget(&owner.send("PUT", "/b", &[], &inline).await, "--storage-metadata");

    for (path, count) in [("/a?tagging", 10), ("?tagging", 20)] {
        let tag = |number| format!("<Tag><Key>{number}</Key><Value>{}</Value></Tag>", &inline[..250]);
        let document =
            format!("<Tagging><TagSet>{}</TagSet></Tagging>", (0..count).map(tag).collect::<String>());
        assert_over_budget(&owner.send("PUT", path, &[], &document).await, "--storage-metadata");
    }
    owner.send("DELETE", "/a", &[], "").await;
    owner.put("b", &[], &inline).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_limit_covers_every_way_to_lock() {
    let owner = Owner::new().await;
    owner.configure_locks("").await;
    owner.put("a", &[], "").await;
    for (limit, mode, days) in [(None, "COMPLIANCE", 3_653), (Some(7), "GOVERNANCE", 7)] {
        owner.limit(Limits { retention_days: limit, ..Limits::default() }).await;
        let date = |days| (OffsetDateTime::now_utc() + Duration::days(days)).format(&Rfc3339).unwrap();
        let mode_header = ("x-amz-object-lock-mode", mode);
        owner.put("b", &[mode_header, ("x-amz-object-lock-retain-until-date", &date(days))], "").await;

        let days = days + 1;
        let until = date(days);
        let headers =
            [mode_header, ("x-amz-object-lock-retain-until-date", &until), ("x-amz-copy-source", "photos/a")];
        let retention =
            format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>");
        let rule = format!(
            "<Rule><DefaultRetention><Mode>{mode}</Mode><Days>{days}</Days></DefaultRetention></Rule>"
        );
        for response in [
            owner.send("PUT", "/b", &headers[..2], "").await,
            owner.send("PUT", "/b", &headers, "").await,
            owner.send("POST", "/b?uploads", &headers[..2], "").await,
            owner.send("PUT", "/a?retention", &[], &retention).await,
            owner.configure_locks(&rule).await,
        ] {
            assert_over_budget(&response, "--retention-days");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_slots_are_per_project_and_exempt_operators() {
    let owner = Owner::new().await;
    owner.limit(Limits { requests: Some(1), ..Limits::default() }).await;
    let take = async |identity: Identity| {
        let mut extensions = Extensions::new();
        extensions.insert(identity);
        Access(owner.objects.clone()).take_slot(&extensions).await
    };
    let _anonymous = owner.objects.budgets.admit_request(DEFAULT_PROJECT, true).await.unwrap();
    let slot = take(owner_identity()).await.unwrap();

    assert_eq!(take(owner_identity()).await.unwrap_err().code(), &S3ErrorCode::SlowDown);
    take(Identity::for_project("shop")).await.unwrap();
    take(identity(None, true)).await.unwrap();
    drop(slot);
    take(owner_identity()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_key_sets_but_cannot_lift_a_legal_hold() {
    let owner = Owner::new().await;
    owner.configure_locks("").await;
    owner.put("a", &[], "").await;
    let scoped = identity(Some(KeyScope { bucket: Some(BUCKET.to_owned()), ..KeyScope::default() }), false);
    for (caller, hold, status) in
        [(scoped.clone(), "ON", 200), (scoped, "OFF", 403), (owner_identity(), "OFF", 200)]
    {
        let document = format!("<LegalHold><Status>{hold}</Status></LegalHold>");
        let response = owner.send_as(caller, "PUT", "/photos/a?legal-hold", (&[], &document)).await;
        assert_eq!(response.status, status, "{hold}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_wait_for_the_gate_and_survive_a_restart() {
    let owner = Owner::new().await;
    let closed = owner.cluster.objects_with(FeatureGate::closed()).budgets;
    closed.refresh_activation().await.unwrap();
    let unlimited = Limits { requests: Some(u64::MAX), retention_days: Some(u64::MAX), ..Limits::default() };
    assert_eq!(closed.limits(DEFAULT_PROJECT).await.unwrap(), unlimited);

    assert_eq!(owner.objects.budgets.refresh_activation().await.unwrap(), None);
    closed.refresh_activation().await.unwrap();
    let defaults = Limits { records: Some(25_000_000), record_bytes: Some(10 << 30), ..Limits::default() };
    assert_eq!(closed.limits(DEFAULT_PROJECT).await.unwrap(), defaults);
}

#[tokio::test(flavor = "multi_thread")]
async fn legacy_project_has_no_request_limit_until_set() {
    let owner = Owner::new().await;
    let bucket = BucketRecord { project: DEFAULT_PROJECT.to_owned(), ..BucketRecord::default() };
    let value = metadata_store::encode(&bucket).unwrap();
    owner.objects.store.compare_and_set(&keys::bucket("old"), Version::ABSENT, value).await.unwrap();
    let budgets = &owner.objects.budgets;

    let fix = budgets.refresh_activation().await.unwrap();
    assert_eq!(fix.unwrap().to_string(), "photon project limit default --s3-requests 512");
    assert_eq!(budgets.limits(DEFAULT_PROJECT).await.unwrap().requests, Some(u64::MAX));
    assert_eq!(budgets.limits("shop").await.unwrap().requests, None);

    owner.limit(Limits { requests: Some(512), ..Limits::default() }).await;
    assert_eq!(budgets.refresh_activation().await.unwrap(), None);
    assert_eq!(budgets.limits(DEFAULT_PROJECT).await.unwrap().requests, Some(512));
}
