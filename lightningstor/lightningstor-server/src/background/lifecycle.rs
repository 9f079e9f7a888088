//! Periodically applies the lifecycle rules of all buckets. Only the leader runs them.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use photon_runtime::errors::chain;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    catalog::Bucket,
    metadata::{head::HeadSummary, records::UploadRecord},
    objects::{Evidence, ObjectError, Objects, VersionQuery},
    rules::lifecycle::{EvaluationTime, Rule, Verdict, VersionInfo},
};

/// The number of versions listed per page.
const PAGE_SIZE: usize = 1_000;

/// Applies the lifecycle rules of all buckets.
#[derive(Debug)]
pub(crate) struct Runner {
    pub(crate) objects: Objects,
    pub(crate) interval: Duration,
    pub(crate) day: Duration,
    /// Whether this process is the leader.
    pub(crate) leadership: watch::Receiver<bool>,
}

/// A version to evaluate, and its listing entry.
type Candidate = (VersionInfo, HeadSummary);

/// Streams through a key's versions, newest first, in constant memory. The newest is evaluated last, because
/// deleting it may move the records of the others.
#[derive(Debug, Default)]
struct VersionWindow {
    newest: Option<Candidate>,
    /// The last noncurrent version read. It is held back because it may be the cursor for the next page.
    last: Option<Candidate>,
}

impl VersionWindow {
    /// Adds the next version, and returns those that are ready for evaluation.
    fn add(&mut self, key: String, summary: HeadSummary) -> Vec<Candidate> {
        let newer = self.last.as_ref().or(self.newest.as_ref()).filter(|(item, _)| item.key == key);
        // A concurrent write or delete can list a version twice. The duplicate would appear to be noncurrent.
        if newer.is_some_and(|(_, newer)| newer.sequence <= summary.sequence) {
            return Vec::new();
        }
        let noncurrent = newer.map(|(item, newer)| {
            let count = item.noncurrent.map_or(0, |(count, _)| count.saturating_add(1));
            (count, newer.modified_unix_ms)
        });
        let item = VersionInfo {
            key,
            bytes: summary.bytes,
            modified_unix_ms: summary.modified_unix_ms,
            is_marker: summary.is_marker,
            is_only_version: noncurrent.is_none(),
            noncurrent,
        };
        if noncurrent.is_none() {
            let ready = self.flush();
            self.newest = Some((item, summary));
            return ready;
        }
        if let Some((newest, _)) = &mut self.newest {
            newest.is_only_version = false;
        }
        self.last.replace((item, summary)).into_iter().collect()
    }

    /// Finishes the current key, and returns its remaining versions.
    fn flush(&mut self) -> Vec<Candidate> {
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
                    next_run.set(self.next_run(self.interval));
                }
            }
        }
    }

    /// Waits, and returns each project's buckets that have enabled rules.
    async fn next_run(&self, delay: Duration) -> HashMap<String, Vec<Bucket>> {
        sleep(delay).await;
        let mut projects: HashMap<_, Vec<_>> = HashMap::new();
        if !*self.leadership.borrow() {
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

    fn now(&self) -> EvaluationTime {
        let day_ms = u64::try_from(self.day.as_millis()).unwrap_or(u64::MAX);
        // Use the slowest clock, so that a fast one expires nothing early.
        EvaluationTime { unix_ms: self.objects.data.earliest_unix_ms(), day_ms }
    }

    async fn apply_rules(&self, buckets: Vec<Bucket>) {
        for bucket in buckets {
            let run = async {
                self.expire_versions(&bucket).await?;
                self.abort_expired_uploads(&bucket).await
            };
            // A deleted or unreadable bucket must not block the others.
            if let Err(error) = run.await {
                tracing::warn!(bucket = bucket.name, error = %chain(&error), "could not apply a bucket's lifecycle rules; retrying in the next run");
            }
        }
    }

    /// Whether the bucket's rules are unchanged since the run started. A run can take hours, and a removed
    /// rule must stop deleting immediately.
    async fn has_same_rules(&self, bucket: &Bucket) -> Result<bool, ObjectError> {
        let current = self.objects.catalog.bucket(&bucket.name).await?;
        Ok(current.is_some_and(|current| {
            current.record.id == bucket.record.id && current.record.lifecycle == bucket.record.lifecycle
        }))
    }

    async fn abort_expired_uploads(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        if !self.has_same_rules(bucket).await? {
            return Ok(());
        }
        for rule in
            bucket.record.lifecycle.iter().filter(|rule| rule.is_enabled && rule.has_invalid_upload_filter())
        {
            tracing::warn!(
                bucket = bucket.name,
                rule = rule.id,
                "the rule aborts no uploads: they have no size and no tags; put AbortIncompleteMultipartUpload into a rule without these"
            );
        }
        let now = self.now();
        let is_due = |upload: &UploadRecord| {
            let aborts = |rule: &Rule| rule.aborts_upload(&upload.key, upload.created_unix_ms, now);
            bucket.record.lifecycle.iter().any(aborts)
        };
        self.objects.abort_if(bucket, is_due).await
    }

    async fn expire_versions(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        let mut query = VersionQuery { limit: PAGE_SIZE, ..VersionQuery::default() };
        let mut versions = VersionWindow::default();
        loop {
            let page = self.objects.list_versions(bucket, &query).await?;
            for (key, summary, _) in page.versions {
                self.process_versions(bucket, versions.add(key, summary)).await?;
            }
            query.start_after = page.last;
            if query.start_after.is_none() {
                return self.process_versions(bucket, versions.flush()).await;
            }
        }
    }

    async fn process_versions(&self, bucket: &Bucket, versions: Vec<Candidate>) -> Result<(), ObjectError> {
        for (item, summary) in &versions {
            if let Some((verdict, evidence)) = self.verdict(bucket, summary, item).await? {
                self.apply_verdict(bucket, &item.key, summary, verdict, &evidence).await?;
            }
        }
        Ok(())
    }

    /// Returns the verdict of the first rule that applies to a version, and what it rests on.
    async fn verdict(
        &self,
        bucket: &Bucket,
        summary: &HeadSummary,
        item: &VersionInfo,
    ) -> Result<Option<(Verdict, Evidence)>, ObjectError> {
        let now = self.now();
        let evaluate = |rule: &Rule| rule.evaluate(item, now);
        for rule in &bucket.record.lifecycle {
            let Some(verdict) = evaluate(rule) else { continue };
            let kept_versions = item.noncurrent.and(rule.noncurrent).map_or(0, |action| action.kept);
            if rule.filter.tags.is_empty() {
                return Ok(Some((verdict, Evidence { tags: None, kept_versions })));
            }
            match self.objects.version(bucket, &item.key, Some(summary.version())).await {
                Ok(head) if rule.filter.has_tags(&head.tags()) => {
                    return Ok(Some((verdict, Evidence { tags: Some(head.tags()), kept_versions })));
                }
                // The tags do not match, or the version has been deleted.
                Ok(_) | Err(ObjectError::NoVersion | ObjectError::DeleteMarker) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn apply_verdict(
        &self,
        bucket: &Bucket,
        key: &str,
        summary: &HeadSummary,
        verdict: Verdict,
        evidence: &Evidence,
    ) -> Result<(), ObjectError> {
        if !self.has_same_rules(bucket).await? {
            return Ok(());
        }
        tracing::debug!(bucket = bucket.name, key, version = %summary.version(), ?verdict, "applying a lifecycle rule");
        let result = match verdict {
            Verdict::Remove => self.objects.delete_expired_version(bucket, key, summary, evidence).await,
            Verdict::Expire => self.objects.expire_object(bucket, key, summary, evidence).await,
        };
        match result {
            // The version was replaced, deleted or locked concurrently, or the rules have changed.
            Err(ObjectError::PreconditionFailed | ObjectError::NoObject | ObjectError::Locked) => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metadata::records::BucketRecord, storage::placement::ErasureCode, test_cluster::TestCluster,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn uploads_are_aborted_only_by_current_rules() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let objects = cluster.objects();
        objects.create_bucket(photon_projects::DEFAULT_PROJECT, "photos", false).await.unwrap();
        let bucket = async || objects.catalog.fetch_bucket("photos").await.unwrap().unwrap();
        let set = async |lifecycle: Vec<Rule>| {
            let change = |record: &mut BucketRecord| record.lifecycle.clone_from(&lifecycle);
            objects.configure(&bucket().await, change).await.unwrap();
        };
        let rule = Rule { is_enabled: true, upload_days: Some(1), ..Rule::default() };
        set(vec![rule]).await;
        let snapshot = bucket().await;
        let upload = UploadRecord {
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
        let id = objects.begin_upload(&snapshot, upload).await.unwrap().to_string();
        let interval = Duration::ZERO;
        let day = Duration::from_millis(1);
        let runner = Runner { objects: objects.clone(), interval, day, leadership: watch::channel(true).1 };
        set(Vec::new()).await;
        runner.abort_expired_uploads(&snapshot).await.unwrap();
        objects.upload(&snapshot, "a", &id).await.unwrap();
        set(snapshot.record.lifecycle.clone()).await;
        runner.abort_expired_uploads(&snapshot).await.unwrap();
        let result = objects.upload(&snapshot, "a", &id).await;
        assert!(matches!(result, Err(ObjectError::NoUpload)), "{result:?}");
    }

    #[test]
    fn version_window_yields_newest_version_last() {
        let mut versions = VersionWindow::default();
        let mut candidates = Vec::new();
        let listing = [("a", 9), ("b", 8), ("b", 8), ("b", 7), ("b", 6), ("b", 5), ("c", 4)];
        for (key, modified_unix_ms) in listing {
            let summary =
                HeadSummary { modified_unix_ms, sequence: modified_unix_ms, ..HeadSummary::default() };
            candidates.extend(versions.add(key.to_owned(), summary));
        }
        candidates.extend(versions.flush());
        let describe = |(item, summary): &Candidate| {
            (item.key.clone(), summary.modified_unix_ms, item.is_only_version, item.noncurrent)
        };
        let expected = [
            ("a", 9, true, None),
            ("b", 7, false, Some((0, 8))),
            ("b", 6, false, Some((1, 7))),
            ("b", 5, false, Some((2, 6))),
            ("b", 8, false, None),
            ("c", 4, true, None),
        ];
        let expected = expected.map(|(key, modified_ms, is_alone, noncurrent)| {
            (key.to_owned(), modified_ms, is_alone, noncurrent)
        });
        assert_eq!(candidates.iter().map(describe).collect::<Vec<_>>(), expected);
    }
}
