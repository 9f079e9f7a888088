//! A copy onto the same key shares its data, which lives exactly as long as one of the versions.

use futures::future::join_all;

use super::*;
use crate::{
    catalog::Bucket,
    metadata::records::{BucketRecord, Versioning},
    objects::{Objects, VersionQuery},
};

const CONTENT: &[u8] = &[7; 30_000];
const KEY: &str = "a";

struct Fixture {
    objects: Objects,
    sweeper: Sweeper,
    cluster: TestCluster,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        cluster.settled().await;
        let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), 0);
        Self { objects: cluster.objects(), sweeper, cluster }
    }

    async fn create_bucket(&self) -> Bucket {
        let name = Uuid::now_v7().to_string();
        self.objects.create_bucket(DEFAULT_PROJECT, &name, false).await.unwrap();
        self.objects.catalog.fetch_bucket(&name).await.unwrap().unwrap()
    }

    async fn set_versioning(&self, bucket: &mut Bucket, versioning: Versioning) {
        let change = |record: &mut BucketRecord| record.versioning = Some(versioning);
        self.objects.configure(bucket, change).await.unwrap();
        *bucket = self.objects.catalog.fetch_bucket(&bucket.name).await.unwrap().unwrap();
    }

    async fn put(&self, bucket: &Bucket) -> HeadSummary {
        let data = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(CONTENT))]);
        let received = self.objects.receive(data, None, Digests::new(None, None), None).await.unwrap();
        self.objects.put(bucket.clone(), KEY, received, Details::default(), &Condition::None).await.unwrap()
    }

    async fn copy(&self, bucket: &Bucket, source: &HeadSummary) -> Option<HeadSummary> {
        let details = Details::default();
        let copy = self.objects.share((bucket, KEY, source), bucket, KEY, &details, &Condition::None).await;
        copy.unwrap().map(|head| head.summary)
    }

    /// Deletes the versions from the oldest. Each must be readable until then, and no block may remain.
    async fn check_lifetime(&self, bucket: &Bucket, steps: &str) {
        let query = VersionQuery { prefix: String::new(), start_after: None, limit: 100, delimiter: None };
        let page = self.objects.list_versions(bucket, &query).await.unwrap();
        for (_, summary, _) in page.versions.iter().rev() {
            self.sweeper.sweep().await.unwrap();
            if !summary.is_marker {
                let head = self.objects.version(bucket, KEY, Some(summary.version())).await.unwrap();
                let data = self.objects.read(&head, 0..summary.bytes, None);
                let chunks: Vec<_> = data.try_collect().await.expect(steps);
                assert!(chunks.concat() == CONTENT, "{steps}");
            }
            self.objects
                .delete_version(bucket, KEY, summary.version(), false, &Condition::None)
                .await
                .unwrap();
        }
        self.sweeper.sweep().await.unwrap();
        assert_eq!(self.cluster.disks()[0].disk().blocks(None, 10), [], "{steps}");
        assert_eq!(self.objects.usage(bucket).await.unwrap().0.bytes, 0, "{steps}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn self_copy_shares_data_in_every_versioning_state() {
    let fixture = Fixture::new().await;
    // The source of `copy` is the result of the last `put` or `copy`.
    for steps in [
        "put copy",
        "put copy copy copy",
        "put enable copy",
        "enable put copy copy",
        "enable put overwrite copy",
        "enable put delete copy",
        "enable put suspend copy copy",
        "suspend put copy",
        "put enable overwrite copy",
        "put enable overwrite suspend copy",
        "put enable delete suspend copy",
        "put enable copy suspend copy",
    ] {
        let mut bucket = fixture.create_bucket().await;
        let mut source = HeadSummary::default();
        for step in steps.split(' ') {
            match step {
                "put" => source = fixture.put(&bucket).await,
                "copy" => source = fixture.copy(&bucket, &source).await.expect(steps),
                "overwrite" => drop(fixture.put(&bucket).await),
                "delete" => {
                    fixture.objects.delete(bucket.clone(), KEY, &Condition::None).await.unwrap();
                }
                "enable" => fixture.set_versioning(&mut bucket, Versioning::Enabled).await,
                "suspend" => fixture.set_versioning(&mut bucket, Versioning::Suspended).await,
                _ => panic!("unknown step {step}"),
            }
        }
        fixture.check_lifetime(&bucket, steps).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_self_copies_keep_the_reference_count() {
    let fixture = Fixture::new().await;
    for versioning in [None, Some(Versioning::Enabled), Some(Versioning::Suspended)] {
        let mut bucket = fixture.create_bucket().await;
        let source = fixture.put(&bucket).await;
        // The copies start with outdated settings.
        let stale = bucket.clone();
        if let Some(versioning) = versioning {
            fixture.set_versioning(&mut bucket, versioning).await;
        }

        let copies = join_all((0..6).map(|_| fixture.copy(&stale, &source))).await;

        assert!(copies.iter().any(Option::is_some), "{versioning:?}");
        fixture.check_lifetime(&bucket, &format!("{versioning:?}")).await;
    }
}
