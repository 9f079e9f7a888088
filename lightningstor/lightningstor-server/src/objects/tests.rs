//! Versions of objects beside a model of them: lists of what was written, the newest first.

mod safety;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{TryStreamExt as _, future::join_all, stream};
use metadata_store::{MetadataStore as _, Write};
use photon_projects::DEFAULT_PROJECT;
use proptest::prelude::*;

use super::{Condition, History, ObjectError, Objects, RequestedObject, RequestedPart};
use crate::{
    blocks::Blocks,
    catalog::Bucket,
    clock,
    commits::Change,
    data::Data,
    digests::Digests,
    disks::{Disks, Peers},
    hashing::Hashing,
    locks::{BucketLock, Lock, Mode, Period, Retention},
    metadata::{
        head::{Details, Head, Listed, VersionId},
        keys,
        records::{BucketRecord, UploadRecord, Versioning},
    },
    placement::ErasureCode,
    quotas::Quota,
    test_cluster::TestCluster,
    usage::{Row, Usage},
};

const BUCKET: &str = "versions";
const KEYS: [&str; 5] = ["a", "a\0b", "a/1", "a/2", "b"];

/// A version: its id, and its content, if it does not say that the object was deleted.
type Entry = (VersionId, Option<u8>);

#[derive(Debug, Default)]
struct Model {
    versioning: Option<Versioning>,
    keys: BTreeMap<&'static str, Vec<Entry>>,
}

impl Model {
    /// What S3 does to the versions of a key when one is written or deleted.
    fn write(&mut self, key: &'static str, entry: Entry) {
        let entries = self.keys.entry(key).or_default();
        if entry.0 == VersionId::Null {
            entries.retain(|(id, _)| *id != VersionId::Null);
        }
        if self.versioning.is_some() || entry.1.is_some() {
            entries.insert(0, entry);
        }
    }

    fn all(&self) -> Vec<(String, Entry, bool)> {
        let of_key = |(key, entries): (&&str, &Vec<Entry>)| {
            let key = (*key).to_owned();
            let told = entries.iter().enumerate().map(|(at, entry)| (key.clone(), *entry, at == 0));
            told.collect::<Vec<_>>()
        };
        self.keys.iter().flat_map(of_key).collect()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put(usize, u8),
    Delete(usize),
    DeleteVersion(prop::sample::Index),
    Configure(Versioning),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (0..KEYS.len(), any::<u8>()).prop_map(|(key, content)| Step::Put(key, content)),
        3 => (0..KEYS.len()).prop_map(Step::Delete),
        4 => any::<prop::sample::Index>().prop_map(Step::DeleteVersion),
        1 => prop_oneof![Just(Versioning::Enabled), Just(Versioning::Suspended)].prop_map(Step::Configure),
    ]
}

async fn bucket(objects: &Objects) -> Bucket {
    objects.catalog.bucket_now(BUCKET).await.unwrap().unwrap()
}

async fn set_versioning(objects: &Objects, versioning: Versioning) {
    let change = |record: &mut BucketRecord| record.versioning = Some(versioning);
    objects.configure(&bucket(objects).await, change).await.unwrap();
}

async fn put(objects: &Objects, key: &str, content: u8) -> VersionId {
    try_put(objects, key, content).await.unwrap().version()
}

async fn try_put(objects: &Objects, key: &str, content: u8) -> Result<Listed, ObjectError> {
    let sent = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![content]))]);
    let arrived = objects.receive(sent, None, Digests::new(None, None), None).await.unwrap();
    objects.put(bucket(objects).await, key, arrived, Details::default(), &Condition::None).await
}

async fn take(objects: &Objects, model: &mut Model, step: Step) {
    match step {
        Step::Put(key, content) => {
            let version = put(objects, KEYS[key], content).await;
            assert_eq!(version == VersionId::Null, model.versioning != Some(Versioning::Enabled));
            model.write(KEYS[key], (version, Some(content)));
        }
        Step::Delete(key) => {
            let marker = objects.delete(bucket(objects).await, KEYS[key], &Condition::None).await.unwrap();
            assert_eq!(marker.is_some(), model.versioning.is_some());
            model.write(KEYS[key], (marker.unwrap_or(VersionId::Null), None));
        }
        Step::DeleteVersion(which) => {
            let all = model.all();
            let Some((key, (version, content), _)) = all.get(which.index(all.len().max(1))) else { return };
            let deleted = objects
                .delete_version(&bucket(objects).await, key, *version, false, &Condition::None)
                .await
                .unwrap()
                .unwrap();
            assert_eq!(deleted.is_marker, content.is_none());
            let entries = model.keys.iter_mut().find(|(known, _)| *known == key).unwrap().1;
            entries.retain(|(id, _)| id != version);
        }
        Step::Configure(versioning) => {
            set_versioning(objects, versioning).await;
            model.versioning = Some(versioning);
        }
    }
}

async fn check(objects: &Objects, model: &Model, limit: usize) {
    let bucket = bucket(objects).await;
    for key in KEYS {
        let entries = model.keys.get(key).map(Vec::as_slice).unwrap_or_default();
        let found = objects.head(&bucket, key).await;
        let wanted = entries.first().and_then(|(_, content)| *content);
        assert_eq!(found.ok().map(|head| head.inline[0]), wanted, "{key:?}: {entries:?}");
        for (version, content) in entries {
            match objects.version(&bucket, key, Some(*version)).await {
                Ok(head) => assert_eq!(Some(head.inline[0]), *content),
                Err(error) => assert!(matches!(error, ObjectError::Marker) && content.is_none(), "{error}"),
            }
        }
    }
    let held = model.keys.values().flatten().filter(|(_, content)| content.is_some()).count();
    let held = i64::try_from(held).unwrap();
    assert_eq!(objects.usage(&bucket).await.unwrap(), (Usage { objects: held, bytes: held }, None));
    let (mut told, mut history) = (Vec::new(), History { limit, ..History::default() });
    loop {
        let page = objects.history(&bucket, &history).await.unwrap();
        assert!(page.versions.len() <= limit);
        let versions = page
            .versions
            .iter()
            .map(|(key, listed, is_newest)| (key.clone(), listed.version(), listed.is_marker, *is_newest));
        told.extend(versions);
        history.behind = page.last;
        if history.behind.is_none() {
            break;
        }
    }
    let wanted = model
        .all()
        .into_iter()
        .map(|(key, (version, content), is_newest)| (key, version, content.is_none(), is_newest));
    assert_eq!(told, wanted.collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(4, 12), ..ProptestConfig::default() })]

    #[test]
    fn versions_are_those_of_the_model_whatever_is_done(steps in prop::collection::vec(step(), 1..50), limit in 1_usize..5) {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build().unwrap();
        runtime.block_on(async {
            let site = TestCluster::new(1, ErasureCode::Copies).await;
            let objects = site.objects();
            objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
            let mut model = Model::default();
            for step in steps {
                take(&objects, &mut model, step).await;
                check(&objects, &model, limit).await;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_that_begin_alike_are_told_together_and_once() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    for key in ["a", "a/1", "a/1", "a/2", "b", "c/d/e", "c/d/f"] {
        put(&objects, key, 1).await;
    }
    objects.delete(bucket(&objects).await, "a/2", &Condition::None).await.unwrap();
    for limit in 1..7 {
        let delimiter = Some("/".to_owned());
        let (mut told, mut history) = (Vec::new(), History { limit, delimiter, ..History::default() });
        loop {
            let page = objects.history(&bucket(&objects).await, &history).await.unwrap();
            told.extend(page.prefixes);
            told.extend(page.versions.into_iter().map(|(key, ..)| key));
            history.behind = page.last;
            if history.behind.is_none() {
                break;
            }
        }
        told.sort_unstable();
        assert_eq!(told, ["a", "a/", "b", "c/"], "{limit} at a time");
    }
}

/// Concurrent writes of one key make a version each.
#[tokio::test(flavor = "multi_thread")]
async fn no_version_is_lost_when_many_write_one_key() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    let own = bucket(&objects).await;
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..40 {
        let (objects, own) = (objects.clone(), own.clone());
        writes.spawn(async move {
            match number % 4 {
                0 => objects.delete(own, "a", &Condition::None).await.unwrap().unwrap(),
                _ => put(&objects, "a", number).await,
            }
        });
    }
    let mut written = writes.join_all().await;
    let page = objects.history(&own, &History { limit: 100, ..History::default() }).await.unwrap();
    let mut found: Vec<_> = page.versions.iter().map(|(_, listed, _)| listed.version()).collect();
    assert!(found.is_sorted_by(|newer, older| newer > older), "{found:?}");
    written.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, written);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_bucket_takes_only_what_replaces_something() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let own = bucket(&objects).await;
    let quota = Quota { bytes: None, objects: Some(2) };
    objects.set_quota(&own, Some(quota)).await.unwrap();
    for key in ["a", "b", "a"] {
        put(&objects, key, 1).await;
    }
    assert_eq!(objects.usage(&own).await.unwrap(), (Usage { objects: 2, bytes: 2 }, Some(quota)));
    let refused = try_put(&objects, "c", 1).await.unwrap_err();
    let words =
        "quota exceeded in bucket versions: its quota is 2 objects, and it holds 2 bytes in 2 objects";
    assert_eq!(refused.to_string(), words);
    assert_eq!(objects.admit(&own, "c", 1).await.unwrap_err().to_string(), words);
    objects.admit(&own, "a", 1).await.unwrap();
    objects.delete(own.clone(), "b", &Condition::None).await.unwrap();
    put(&objects, "c", 1).await;
    for key in ["a", "c"] {
        objects.delete(own.clone(), key, &Condition::None).await.unwrap();
    }
    objects.delete_bucket(own.clone()).await.unwrap();
    assert!(site.store.scan(&keys::usage(own.record.id), 0, None).await.unwrap().records.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_refused_stays_until_its_last_blocks_have_come() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let sent = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; 20_000]))]);
    let arrived = objects.receive(sent, None, Digests::new(None, None), None).await.unwrap();
    let about = Details::default();
    let refused = objects.put(bucket(&objects).await, "a", arrived, about, &Condition::Present).await;
    assert!(matches!(refused, Err(ObjectError::NoObject)), "{refused:?}");
    let dead = site.store.scan(keys::DEAD, 0, None).await.unwrap().records;
    let due: Vec<_> = dead.iter().filter_map(|record| keys::due_unix_s(&record.key)).collect();
    let now = clock::unix_s();
    assert!(due.len() == 1 && (now + 500..now + 1_000).contains(&due[0]), "{due:?}, now {now}");
}

/// As after many disks have joined and left.
#[tokio::test(flavor = "multi_thread")]
async fn bucket_is_deleted_with_all_that_was_counted_of_it() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let own = bucket(&objects).await;
    let row = metadata_store::encode(&Row::NEW).unwrap();
    for process in 0..3 {
        let key = |number| keys::usage_row(own.record.id, &format!("{process}-{number}"));
        let writes = (0..700).map(|number| Write::Put { key: key(number), value: row.clone() }).collect();
        site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    }
    objects.delete_bucket(own.clone()).await.unwrap();
    assert_eq!(site.store.scan(&keys::usage(own.record.id), 0, None).await.unwrap().records, []);
}

/// As with a process that does not know yet what another one has changed.
#[tokio::test(flavor = "multi_thread")]
async fn object_is_locked_and_encrypted_as_its_bucket_wants_it_by_now() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, true).await.unwrap();
    let stale = bucket(&objects).await;
    let retention = Some(Retention { mode: Mode::Compliance, period: Period::Days(1) });
    let change = |record: &mut BucketRecord| {
        record.lock = Some(BucketLock { retention });
        record.encrypts = true;
    };
    objects.configure(&stale, change).await.unwrap();
    for bytes in [10, 20_000] {
        let sent = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; bytes]))]);
        let arrived = objects.receive(sent, None, Digests::new(None, None), None).await.unwrap();
        objects.put(stale.clone(), "a", arrived, Details::default(), &Condition::None).await.unwrap();
        let head = objects.head(&stale, "a").await.unwrap();
        assert!(head.details.lock.is_some_and(|lock| lock.is_retained(clock::unix_ms())), "{head:?}");
        let key = objects.key_of(&head, None).unwrap();
        assert!(key.is_some(), "{head:?}");
        let read: Vec<_> = objects.read(&head, 0..head.listed.bytes, key).try_collect().await.unwrap();
        assert_eq!(read.concat(), vec![7; bytes]);
    }
    let id = objects.begin_upload(&stale, new_upload("b")).await.unwrap();
    let upload = objects.upload(&stale, "b", &id.to_string()).await.unwrap();
    assert!(upload.record.sealed.is_some());
}

fn new_upload(key: &str) -> UploadRecord {
    UploadRecord {
        charged_bytes: 0,
        key: key.to_owned(),
        headers: Vec::new(),
        checksum: String::new(),
        is_composite: false,
        created_unix_ms: 0,
        lock: None,
        sealed: None,
        acl: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_has_all_its_parts_however_many_pages_they_fill() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let own = bucket(&objects).await;
    let id = objects.begin_upload(&own, new_upload("a")).await.unwrap();
    let upload = objects.upload(&own, "a", &id.to_string()).await.unwrap();
    let sent = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; 10]))]);
    let arrived = objects.receive(sent, None, Digests::new(None, None), None).await.unwrap();
    objects.put_part(&own, upload, 1, &arrived).await.unwrap();
    // All others are like the first one, and say that they are large enough.
    let mut head = Head::decode(&site.store.fetch(&keys::part(id, 1)).await.unwrap().value).unwrap();
    head.listed.bytes = 5 << 20;
    for numbers in [1..=900, 901..=1_800, 1_802..=2_500] {
        let put = |number| Write::Put { key: keys::part(id, number), value: head.encode() };
        let writes = numbers.map(put).collect();
        site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    }
    let wanted = |number| RequestedPart { number, etag: None, checksum: None };
    let object = |parts| RequestedObject { parts, checksum: None, bytes: None };
    let id = id.to_string();
    let missing = object((1..=2_500).map(wanted).collect());
    let refused = objects.complete(&own, "a", &id, &missing, &Condition::None).await;
    assert!(matches!(refused, Err(ObjectError::WrongPart(1_801))), "{refused:?}");
    let all = object((1..=2_500).filter(|number| *number != 1_801).map(wanted).collect());
    let (_, made) = objects.complete(&own, "a", &id, &all, &Condition::None).await.unwrap();
    let made = made.unwrap();
    assert_eq!((made.listed.parts, made.listed.bytes, made.inline.len()), (2_499, 2_499 * (5 << 20), 10));
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_is_deleted_with_more_uploads_than_a_page_has() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let own = bucket(&objects).await;
    let begun = (0..1_100).map(|number| objects.begin_upload(&own, new_upload(&(number % 7).to_string())));
    for begun in join_all(begun).await {
        begun.unwrap();
    }
    objects.delete_bucket(own.clone()).await.unwrap();
    assert_eq!(site.store.scan(&keys::uploads(own.record.id), 0, None).await.unwrap().records, []);
}

/// Clients write and delete between the moment when a rule judges a version and that when it is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn rule_ends_only_what_it_has_judged() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Suspended).await;
    let own = bucket(&objects).await;
    let judged = try_put(&objects, "a", 1).await.unwrap();
    put(&objects, "a", 1).await;
    let refused = objects.delete(own.clone(), "a", &Condition::Same(judged)).await;
    assert!(matches!(refused, Err(ObjectError::Condition)), "{refused:?}");
    // The delete marker and the object that takes its place are both called `null`.
    objects.delete(own.clone(), "a", &Condition::None).await.unwrap();
    let marker = objects.marker(&own, "a", None).await.unwrap().unwrap();
    put(&objects, "a", 2).await;
    objects.delete_judged(&own, "a", &marker).await.unwrap();
    assert_eq!(objects.head(&own, "a").await.unwrap().inline[0], 2);

    set_versioning(&objects, Versioning::Enabled).await;
    let noncurrent = try_put(&objects, "b", 1).await.unwrap();
    let newest = put(&objects, "b", 2).await;
    objects.delete_version(&own, "b", newest, false, &Condition::None).await.unwrap();
    objects.delete_judged(&own, "b", &noncurrent).await.unwrap();
    assert_eq!(objects.head(&own, "b").await.unwrap().inline[0], 1);
    put(&objects, "b", 3).await;
    objects.delete_judged(&own, "b", &noncurrent).await.unwrap();
    assert!(objects.find_version(&own, "b", noncurrent.version()).await.unwrap().is_none());

    // The marker is noncurrent when it is judged, and then the newest version again.
    put(&objects, "c", 1).await;
    objects.delete(own.clone(), "c", &Condition::None).await.unwrap();
    let marker = objects.marker(&own, "c", None).await.unwrap().unwrap();
    let newest = put(&objects, "c", 2).await;
    objects.delete_version(&own, "c", newest, false, &Condition::None).await.unwrap();
    objects.delete_judged(&own, "c", &marker).await.unwrap();
    assert!(matches!(objects.head(&own, "c").await, Err(ObjectError::NoObject)));
}

/// One request can delete many versions.
#[tokio::test(flavor = "multi_thread")]
async fn object_comes_back_when_all_that_is_newer_is_deleted_at_once() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    let own = bucket(&objects).await;
    for number in 0..20 {
        let key = number.to_string();
        put(&objects, &key, 1).await;
        let marker = objects.delete(own.clone(), &key, &Condition::None).await.unwrap().unwrap();
        let newest = match number % 2 {
            0 => put(&objects, &key, 2).await,
            _ => objects.delete(own.clone(), &key, &Condition::None).await.unwrap().unwrap(),
        };
        let deletes = [newest, marker]
            .map(|version| objects.delete_version(&own, &key, version, false, &Condition::None));
        for deleted in join_all(deletes).await {
            assert!(deleted.unwrap().is_some());
        }
        assert_eq!(objects.head(&own, &key).await.unwrap().inline[0], 1, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_is_ahead_of_the_others_ends_no_lock() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let mut objects = site.objects();
    // These peers are asked by nobody, so that their clocks stay as they are.
    let disks = Disks::new(site.disks().to_vec(), site.blocks.disks().cluster().clone(), Peers::new(None));
    let (blocks, hashing) = (Blocks::new(disks.clone(), ErasureCode::Copies), Hashing::start().unwrap());
    objects.data = Data::new(blocks, objects.commits.clone(), hashing);
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, true).await.unwrap();
    let own = bucket(&objects).await;
    let version = put(&objects, "a", 1).await;
    // It has ended by this clock alone.
    let until_unix_ms = clock::unix_ms();
    let ended = Lock { mode: Mode::Compliance.into(), until_unix_ms, is_held: false };
    objects.retain(&own, "a", None, ended, false).await.unwrap();
    disks.peers().note_behind(3_600_000);
    let refused = objects.delete_version(&own, "a", version, false, &Condition::None).await;
    assert!(matches!(refused, Err(ObjectError::Locked)), "{refused:?}");
    disks.peers().note_behind(0);
    assert!(objects.delete_version(&own, "a", version, false, &Condition::None).await.unwrap().is_some());
}
