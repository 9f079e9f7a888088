//! Notification configurations, the queues that they fill, and append-only keys.

use futures::future::join_all;
use metadata_store::{MetadataStore as _, Record, Version};
use uuid::Uuid;

use super::*;
use crate::{
    accounting::budgets::Limits,
    metadata::{
        keys,
        webhooks::{EventRecord, WebhookRecord},
    },
    objects::events::dequeue,
};

/// The document of `mc event add ALIAS/photos arn:minio:sqs::primary:webhook`.
const MC_CONFIGURATION: &str = "<NotificationConfiguration><QueueConfiguration><Id></Id>\
    <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event><Event>s3:ObjectAccessed:*</Event>\
    <Filter><S3Key></S3Key></Filter><Queue>arn:minio:sqs::primary:webhook</Queue>\
    </QueueConfiguration></NotificationConfiguration>";

impl Owner {
    /// Stores a webhook, to which nothing delivers.
    async fn add_webhook(&self, project: &str, events_max: u64) -> Uuid {
        self.add_named_webhook(project, "primary", events_max).await
    }

    async fn add_named_webhook(&self, project: &str, name: &str, events_max: u64) -> Uuid {
        let webhook = WebhookRecord {
            id: Uuid::now_v7(),
            project: project.to_owned(),
            account: String::new(),
            name: name.to_owned(),
            origin: String::new(),
            sealed_secrets: String::new(),
            has_token: false,
            is_signed: false,
            ca_pem: String::new(),
            is_unrestricted: false,
        };
        self.objects.put_webhook(&webhook, Version::ABSENT, events_max).await.unwrap();
        webhook.id
    }

    /// Reads the object `a` 40 times at once, and expects every read to succeed.
    async fn read_concurrently(&self) {
        let reads = ["GET", "HEAD"].repeat(20).into_iter().map(|method| self.send(method, "/a", &[], ""));
        for response in join_all(reads).await {
            assert_eq!(response.status, 200, "{}", response.text);
        }
    }

    async fn pending_events(&self, webhook: Uuid) -> Vec<Record> {
        self.cluster.store.scan(&keys::events(webhook), 0, None).await.unwrap().records
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn configuration_needs_a_webhook_of_the_own_project() {
    let owner = Owner::new().await;
    owner.add_webhook("other", 10).await;
    let response = owner.send("PUT", "?notification", &[], MC_CONFIGURATION).await;
    assert!(response.status == 400 && response.text.contains("has no webhook"), "{}", response.text);

    owner.add_webhook(DEFAULT_PROJECT, 10).await;
    assert_eq!(owner.send("PUT", "?notification", &[], MC_CONFIGURATION).await.status, 200);
    let stored = owner.send("GET", "?notification", &[], "").await.text;
    assert!(stored.contains("<Id>primary</Id><Queue>arn:minio:sqs::primary:webhook<"), "{stored}");
}

#[tokio::test(flavor = "multi_thread")]
async fn event_is_committed_with_its_change_and_charged_until_delivered() {
    let owner = Owner::new().await;
    let webhook = owner.add_webhook(DEFAULT_PROJECT, 4).await;
    assert_eq!(owner.send("PUT", "?notification", &[], MC_CONFIGURATION).await.status, 200);
    let bucket = owner.objects.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
    let records = async || owner.objects.budgets.measure(DEFAULT_PROJECT).await.unwrap().records;
    let initial = records().await;

    owner.put("a", &[], "data").await;
    let head = owner.cluster.store.fetch(&keys::object(bucket.record.id, "a")).await.unwrap();
    assert_eq!(owner.pending_events(webhook).await[0].version, head.version);
    assert_eq!(owner.send("GET", "/a", &[], "").await.status, 200);
    assert_eq!(records().await, initial + 3);

    owner.put("a", &[], "data").await;
    owner.put("a", &[], "data").await;
    for (method, suffix) in [("PUT", "/b"), ("DELETE", "/a"), ("DELETE", "/a?versionId=null")] {
        let response = owner.send(method, suffix, &[], "").await;
        assert!(response.status == 503 && response.text.contains("SlowDown"), "{method}: {}", response.text);
    }
    assert_eq!(owner.send("GET", "/a", &[], "").await.text, "data");
    let pending = owner.pending_events(webhook).await;
    let names: Vec<_> = pending.iter().map(|record| record.decode::<EventRecord>().unwrap().name).collect();
    assert_eq!(names, ["ObjectCreated:Put", "ObjectAccessed:Get", "ObjectCreated:Put", "ObjectCreated:Put"]);

    owner.objects.commits.commit(dequeue(webhook, &pending)).await.unwrap();
    assert_eq!(records().await, initial + 1);
    assert_eq!(owner.send("GET", "/a", &[], "").await.text, "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn read_events_leave_half_of_the_queue_to_changes() {
    let owner = Owner::new().await;
    owner.put("a", &[], "data").await;
    let small = owner.add_webhook(DEFAULT_PROJECT, 6).await;
    let large = owner.add_named_webhook(DEFAULT_PROJECT, "large", 100_000).await;
    let second_queue = "</QueueConfiguration><QueueConfiguration><Event>s3:ObjectAccessed:*</Event>\
        <Queue>arn:minio:sqs::large:webhook</Queue></QueueConfiguration>";
    let configuration = MC_CONFIGURATION.replace("</QueueConfiguration>", second_queue);
    assert_eq!(owner.send("PUT", "?notification", &[], &configuration).await.status, 200);

    owner.read_concurrently().await;

    assert_eq!(owner.pending_events(small).await.len(), 3);
    assert_eq!(owner.pending_events(large).await.len(), 40);
    assert_eq!(owner.objects.budgets.read_events.dropped.get(), 37);
    for key in ["b", "c", "d"] {
        owner.put(key, &[], "data").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_events_leave_half_of_the_metadata_budget_to_changes() {
    let owner = Owner::new().await;
    owner.put("a", &[], "data").await;
    let webhook = owner.add_webhook(DEFAULT_PROJECT, 100_000).await;
    assert_eq!(owner.send("PUT", "?notification", &[], MC_CONFIGURATION).await.status, 200);
    let budgets = &owner.objects.budgets;
    let used = budgets.measure(DEFAULT_PROJECT).await.unwrap().records.unsigned_abs();
    budgets.set(DEFAULT_PROJECT, Limits { records: Some(used + 12), ..Limits::default() }).await.unwrap();

    owner.read_concurrently().await;

    assert_eq!(owner.pending_events(webhook).await.len(), 6);
    assert_eq!(budgets.read_events.dropped.get(), 34);
    for key in ["b", "c", "d"] {
        owner.put(key, &[], "data").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn append_only_key_adds_versions_and_destroys_none() {
    let owner = Owner::new().await;
    owner.put("a", &[], "original").await;
    let send = async |method: &str, suffix: &str, data: &str| {
        let uri = format!("/{BUCKET}{suffix}");
        owner.send_as(Identity::append_only(BUCKET), method, &uri, (&[], data)).await
    };
    for method in ["PUT", "DELETE"] {
        assert_eq!(send(method, "/a", "").await.status, 403, "{method} without versioning");
    }
    owner.enable_versioning().await;
    assert_eq!(send("PUT", "/a", "newer").await.status, 200);
    assert_eq!(send("DELETE", "/a", "").await.status, 204);
    for suffix in ["/a?versionId=null", "/a?version%49d=null", "/a?tagging&versionId=null", "?lifecycle", ""]
    {
        assert_eq!(send("DELETE", suffix, "").await.status, 403, "{suffix}");
    }
    let batch = "<Delete><Object><Key>a</Key><VersionId>null</VersionId></Object></Delete>";
    assert!(send("POST", "?delete", batch).await.text.contains("<Code>AccessDenied</Code>"));
    assert_eq!(send("GET", "/a?versionId=null", "").await.text, "original");
}
