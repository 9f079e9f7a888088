//! Looks at all buckets that have rules, now and then. One process does it.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use photon_runtime::errors::chain;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{Item, Moment, Rule, Verdict};
use crate::{
    catalog::Bucket,
    metadata::{head::Listed, records::UploadRecord},
    objects::{Condition, History, ObjectError, Objects},
};

/// Versions that are looked at together.
const PAGE: usize = 1_000;

/// Carries out the rules of all buckets.
#[derive(Debug)]
pub(crate) struct Runner {
    pub(crate) objects: Objects,
    pub(crate) every: Duration,
    pub(crate) day: Duration,
    /// Whether this process does it.
    pub(crate) acting: watch::Receiver<bool>,
}

/// A version, and what rules see of it.
type Seen = (Item, Listed);

/// What has to be known of a key while its versions are read, the newest first: there may be any number of them. The newest one is
/// judged at the end, because others may change their places when it goes.
#[derive(Debug, Default)]
struct Versions {
    newest: Option<Seen>,
    /// The last one that was read, if it is not the newest. The next page begins behind it, so it stays until then.
    last: Option<Seen>,
}

impl Versions {
    /// Takes in the next version; returns those that can be judged now.
    fn add(&mut self, key: String, listed: Listed) -> Vec<Seen> {
        let newer = self.last.as_ref().or(self.newest.as_ref()).filter(|(item, _)| item.key == key);
        // Who writes or deletes meanwhile can have a version told twice. It would seem to be behind itself, and so to be old.
        if newer.is_some_and(|(_, newer)| newer.turn <= listed.turn) {
            return Vec::new();
        }
        let behind = newer.map(|(item, newer)| {
            let count = item.behind.map_or(0, |(count, _)| count.saturating_add(1));
            (count, newer.modified_unix_ms)
        });
        let item = Item {
            key,
            bytes: listed.bytes,
            modified_unix_ms: listed.modified_unix_ms,
            is_marker: listed.is_marker,
            is_alone: behind.is_none(),
            behind,
        };
        if behind.is_none() {
            let known = self.end();
            self.newest = Some((item, listed));
            return known;
        }
        if let Some((newest, _)) = &mut self.newest {
            newest.is_alone = false;
        }
        self.last.replace((item, listed)).into_iter().collect()
    }

    /// There are no more of the key; returns those that can be judged now.
    fn end(&mut self) -> Vec<Seen> {
        self.last.take().into_iter().chain(self.newest.take()).collect()
    }
}

impl Runner {
    pub(crate) async fn run(self, stop: CancellationToken) {
        self.objects.store.opened().await;
        stop.run_until_cancelled(self.schedule()).await;
    }

    /// Runs one worker per project, so that a large project delays only its own rules.
    async fn schedule(&self) {
        let mut workers = FuturesUnordered::new();
        let mut busy = HashSet::new();
        let mut next_run = Box::pin(self.next_run(Duration::ZERO));
        loop {
            tokio::select! {
                Some(project) = workers.next() => drop(busy.take(&project)),
                projects = &mut next_run => {
                    for (project, buckets) in projects {
                        if busy.insert(project.clone()) {
                            workers.push(self.apply_rules(buckets).map(|()| project));
                        }
                    }
                    next_run.set(self.next_run(self.every));
                }
            }
        }
    }

    /// Waits, and returns each project's buckets that have enabled rules.
    async fn next_run(&self, delay: Duration) -> HashMap<String, Vec<Bucket>> {
        sleep(delay).await;
        let mut projects: HashMap<_, Vec<_>> = HashMap::new();
        if !*self.acting.borrow() {
            return projects;
        }
        let buckets = self.objects.all_buckets().await.inspect_err(|error| {
tracing::warn!(error = %chain(error), "could not apply lifecycle rules; retrying in the next run");
});
        for bucket in buckets.unwrap_or_default() {
            if bucket.record.lifecycle.iter().any(|rule| rule.is_enabled) {
                projects.entry(bucket.record.project.clone()).or_default().push(bucket);
            }
        }
        projects
    }

    fn now(&self) -> Moment {
        let day_ms = u64::try_from(self.day.as_millis()).unwrap_or(u64::MAX);
        // A clock that is ahead must not end anything too soon.
        Moment { unix_ms: self.objects.data.earliest_unix_ms(), day_ms }
    }

    async fn apply_rules(&self, buckets: Vec<Bucket>) {
        for bucket in buckets {
            let looked = async {
                self.look_at(&bucket).await?;
                self.end_uploads(&bucket).await
            };
            // The others do not wait for one that has just been deleted, or cannot be read.
            if let Err(error) = looked.await {
                tracing::warn!(bucket = bucket.name, error = %chain(&error), "could not apply a bucket's lifecycle rules; retrying in the next run");
            }
        }
    }

    /// Whether a bucket still has the rules that it is looked at for. A look can take hours, and who takes a rule back wants nothing
    /// more to go by it.
    async fn has_same_rules(&self, bucket: &Bucket) -> Result<bool, ObjectError> {
        let known = self.objects.catalog.bucket(&bucket.name).await?;
        Ok(known.is_some_and(|known| {
            known.record.id == bucket.record.id && known.record.lifecycle == bucket.record.lifecycle
        }))
    }

    async fn end_uploads(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        if !self.has_same_rules(bucket).await? {
            return Ok(());
        }
        for rule in bucket.record.lifecycle.iter().filter(|rule| rule.is_enabled && rule.spares_uploads()) {
            tracing::warn!(
                bucket = bucket.name,
                rule = rule.id,
                "the rule aborts no uploads: they have no size and no tags; put AbortIncompleteMultipartUpload into a rule without these"
            );
        }
        let now = self.now();
        let is_due = |upload: &UploadRecord| {
            let ends = |rule: &Rule| rule.ends_upload(&upload.key, upload.created_unix_ms, now);
            bucket.record.lifecycle.iter().any(ends)
        };
        self.objects.abort_if(bucket, is_due).await
    }

    async fn look_at(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        let mut history = History { limit: PAGE, ..History::default() };
        let mut versions = Versions::default();
        loop {
            let page = self.objects.history(bucket, &history).await?;
            for (key, listed, _) in page.versions {
                self.judge(bucket, versions.add(key, listed)).await?;
            }
            history.behind = page.last;
            if history.behind.is_none() {
                return self.judge(bucket, versions.end()).await;
            }
        }
    }

    async fn judge(&self, bucket: &Bucket, versions: Vec<Seen>) -> Result<(), ObjectError> {
        for (item, listed) in &versions {
            if let Some(verdict) = self.verdict(bucket, listed, item).await? {
                self.carry_out(bucket, &item.key, listed, verdict).await?;
            }
        }
        Ok(())
    }

    /// What the first rule says that is for a version.
    async fn verdict(
        &self,
        bucket: &Bucket,
        listed: &Listed,
        item: &Item,
    ) -> Result<Option<Verdict>, ObjectError> {
        let now = self.now();
        let judge = |rule: &Rule| rule.judge(item, now);
        for rule in &bucket.record.lifecycle {
            let Some(verdict) = judge(rule) else { continue };
            if rule.filter.tags.is_empty() {
                return Ok(Some(verdict));
            }
            match self.objects.version(bucket, &item.key, Some(listed.version())).await {
                Ok(head) if rule.filter.has_tags(&head.tags()) => return Ok(Some(verdict)),
                // It has gone meanwhile.
                Ok(_) | Err(ObjectError::NoVersion | ObjectError::Marker) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn carry_out(
        &self,
        bucket: &Bucket,
        key: &str,
        listed: &Listed,
        verdict: Verdict,
    ) -> Result<(), ObjectError> {
        if !self.has_same_rules(bucket).await? {
            return Ok(());
        }
        tracing::debug!(bucket = bucket.name, key, version = %listed.version(), ?verdict, "applying a lifecycle rule");
        let done = match verdict {
            Verdict::Remove => self.objects.delete_judged(bucket, key, listed).await,
            Verdict::Expire => {
                let as_judged = Condition::Same(listed.clone());
                self.objects.delete(bucket.clone(), key, &as_judged).await.map(drop)
            }
        };
        match done {
            // Somebody has replaced, deleted or locked it.
            Err(ObjectError::Condition | ObjectError::NoObject | ObjectError::Locked) => Ok(()),
            done => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{metadata::records::BucketRecord, placement::ErasureCode, test_cluster::TestCluster};

    #[tokio::test(flavor = "multi_thread")]
    async fn upload_goes_by_the_rules_that_its_bucket_has_now() {
        let site = TestCluster::new(1, ErasureCode::Copies).await;
        let objects = site.objects();
        objects.create_bucket(photon_projects::DEFAULT_PROJECT, "photos", false).await.unwrap();
        let bucket = async || objects.catalog.bucket_now("photos").await.unwrap().unwrap();
        let set = async |lifecycle: Vec<Rule>| {
            let change = |record: &mut BucketRecord| record.lifecycle.clone_from(&lifecycle);
            objects.configure(&bucket().await, change).await.unwrap();
        };
        let rule = Rule { is_enabled: true, upload_days: Some(1), ..Rule::default() };
        set(vec![rule]).await;
        let looked_at = bucket().await;
        let begun = UploadRecord {
            key: "a".to_owned(),
            headers: Vec::new(),
            checksum: String::new(),
            is_composite: false,
            created_unix_ms: 0,
            lock: None,
            sealed: None,
            acl: None,
            charged_bytes: 0,
        };
        let id = objects.begin_upload(&looked_at, begun).await.unwrap().to_string();
        let (every, day) = (Duration::ZERO, Duration::from_millis(1));
        let runner = Runner { objects: objects.clone(), every, day, acting: watch::channel(true).1 };
        set(Vec::new()).await;
        runner.end_uploads(&looked_at).await.unwrap();
        objects.upload(&looked_at, "a", &id).await.unwrap();
        set(looked_at.record.lifecycle.clone()).await;
        runner.end_uploads(&looked_at).await.unwrap();
        let ended = objects.upload(&looked_at, "a", &id).await;
        assert!(matches!(ended, Err(ObjectError::NoUpload)), "{ended:?}");
    }

    #[test]
    fn versions_are_judged_while_more_of_their_key_are_read() {
        let (mut versions, mut judged) = (Versions::default(), Vec::new());
        let told = [("a", 9), ("b", 8), ("b", 8), ("b", 7), ("b", 6), ("b", 5), ("c", 4)];
        for (key, modified_unix_ms) in told {
            let listed = Listed { modified_unix_ms, turn: modified_unix_ms, ..Listed::default() };
            judged.extend(versions.add(key.to_owned(), listed));
        }
        judged.extend(versions.end());
        let seen =
            |(item, listed): &Seen| (item.key.clone(), listed.modified_unix_ms, item.is_alone, item.behind);
        let wanted = [
            ("a", 9, true, None),
            ("b", 7, false, Some((0, 8))),
            ("b", 6, false, Some((1, 7))),
            ("b", 5, false, Some((2, 6))),
            ("b", 8, false, None),
            ("c", 4, true, None),
        ];
        let wanted = wanted.map(|(key, at, is_alone, behind)| (key.to_owned(), at, is_alone, behind));
        assert_eq!(judged.iter().map(seen).collect::<Vec<_>>(), wanted);
    }
}
