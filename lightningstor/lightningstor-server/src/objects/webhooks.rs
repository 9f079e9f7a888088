//! Stores webhooks and the subscriptions of buckets.
//!
//! A commit that sets a bucket's subscriptions also rewrites their webhooks. The deletion of a webhook
//! compares its record, so no bucket ever names a deleted one.

use std::collections::BTreeMap;

use metadata_store::{Compare, MetadataStore as _, Record, Version, Write};
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects, events};
use crate::{
    accounting::{
        quotas::{self, Quota},
        resource_counts::ProjectUsage,
    },
    catalog::Bucket,
    commits::{Change, CommitError},
    metadata::{encode_replacement, keys, records::BucketRecord, webhooks::WebhookRecord},
    rules::notifications::{self, Subscription, SubscriptionError},
};

/// The number of events discarded per commit.
const DISCARD_BATCH_SIZE: usize = 400;

impl Objects {
    /// Writes a webhook whose record was read at `version`, and sets the limit of its queue.
    pub(crate) async fn put_webhook(
        &self,
        webhook: &WebhookRecord,
        version: Version,
        events_max: u64,
    ) -> Result<(), ObjectError> {
        let key = keys::webhook(&webhook.project, &webhook.name);
        let value = encode_replacement(&self.store, &key, webhook).await?;
        let quota = Quota { objects: Some(events_max), bytes: None };
        let mut change = Change {
            compares: vec![Compare { key: key.clone(), version }],
            writes: vec![Write::Put { key: key.clone(), value }],
            ..Change::default()
        };
        if version == Version::ABSENT {
            let value = metadata_store::encode(&quota)?;
            change.writes.push(Write::Put { key: keys::quota(webhook.id), value });
            self.quota_usage.commit(&webhook.project, &change, ProjectUsage::add_webhook).await?;
            return Ok(());
        }
        let version = self.commits.commit(change).await?;
        match quotas::set(&self.store, webhook.id, Compare { key, version }, Some(quota)).await {
            Err(metadata_store::StoreError::Conflict(_)) => Err(ObjectError::Contended),
            result => Ok(result?),
        }
    }

    /// Deletes a webhook without subscriptions. An interrupted call may have discarded some events.
    pub(crate) async fn delete_webhook(
        &self,
        entry: &Record,
        discards_events: bool,
    ) -> Result<(), ObjectError> {
        let webhook: WebhookRecord = entry.decode()?;
        let buckets = self.buckets(&webhook.project).await?;
        if let Some(bucket) = buckets.into_iter().find(|bucket| bucket.record.sends_events_to(webhook.id)) {
            return Err(ObjectError::WebhookInUse(bucket.name));
        }
        let unchanged = Compare { key: entry.key.clone(), version: entry.version };
        let queue = keys::events(webhook.id);
        loop {
            let pending = self.store.scan(&queue, DISCARD_BATCH_SIZE, None).await?.records;
            if pending.is_empty() {
                break;
            }
            if !discards_events {
                return Err(ObjectError::EventsPending);
            }
            let mut change = events::dequeue(webhook.id, &pending);
            change.compares.push(unchanged.clone());
            match self.commits.commit(change).await {
                // Some of the events were delivered meanwhile.
                Err(CommitError::Conflict(conflict))
                    if conflict.found.iter().all(|mismatch| mismatch.key != entry.key) => {}
                result => drop(result?),
            }
        }
        let deleted_keys = [entry.key.clone(), keys::quota(webhook.id), keys::webhook_failure(webhook.id)];
        let change = Change {
            compares: vec![unchanged],
            nothing_under: vec![queue],
            writes: deleted_keys.map(|key| Write::Delete { key }).to_vec(),
            ..Change::default()
        };
        let uncount = |usage: &mut ProjectUsage| {
            usage.remove_webhook();
            Ok(())
        };
        self.quota_usage.commit(&webhook.project, &change, uncount).await?;
        self.delete_usage_rows(webhook.id).await;
        Ok(())
    }

    /// Edits a bucket's subscriptions, and returns them. Their IDs, formats and webhooks are filled in from
    /// their ARNs.
    pub(crate) async fn edit_subscriptions(
        &self,
        bucket: &Bucket,
        edit: impl Fn(&mut Vec<Subscription>) -> Result<(), SubscriptionError> + Send + Sync,
    ) -> Result<Vec<Subscription>, ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.reload_bucket(bucket).await?.record;
            let mut subscriptions = current.subscriptions.clone();
            edit(&mut subscriptions)?;
            notifications::normalize(&mut subscriptions, &current.account.0)?;
            let extra_change = self.bind_webhooks(&current, &mut subscriptions).await?;
            let change = |record: &mut BucketRecord| {
                if record.subscriptions != current.subscriptions {
                    return Err(ObjectError::ClaimLost);
                }
                record.subscriptions.clone_from(&subscriptions);
                Ok(())
            };
            match self.try_configure_with(bucket, change, &extra_change).await {
                Err(ObjectError::ClaimLost) => {}
                result => return result.map(|()| subscriptions),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Keeps those subscriptions of a restored bucket whose webhooks exist. The result must be committed with the
    /// bucket.
    pub(crate) async fn rebind_webhooks(&self, bucket: &mut BucketRecord) -> Result<Change, ObjectError> {
        let mut subscriptions = Vec::new();
        for subscription in std::mem::take(&mut bucket.subscriptions) {
            let (_, name) = notifications::parse_arn(&subscription.arn, &bucket.account.0)?;
            if self.store.get(&keys::webhook(&bucket.project, name), Version::ABSENT).await?.is_some() {
                subscriptions.push(subscription);
            }
        }
        let change = self.bind_webhooks(bucket, &mut subscriptions).await?;
        bucket.subscriptions = subscriptions;
        Ok(change)
    }

    /// Looks up the webhook of each subscription, and returns the change that rewrites those webhooks.
    async fn bind_webhooks(
        &self,
        bucket: &BucketRecord,
        subscriptions: &mut [Subscription],
    ) -> Result<Change, ObjectError> {
        let mut change = Change::default();
        let mut ids: BTreeMap<String, Uuid> = BTreeMap::new();
        for subscription in subscriptions {
            let (_, name) = notifications::parse_arn(&subscription.arn, &bucket.account.0)?;
            if let Some(id) = ids.get(name) {
                subscription.webhook = *id;
                continue;
            }
            let entry = self.store.get(&keys::webhook(&bucket.project, name), Version::ABSENT).await?;
            let entry = entry.ok_or_else(|| SubscriptionError::NoWebhook(name.to_owned()))?;
            subscription.webhook = entry.decode::<WebhookRecord>()?.id;
            ids.insert(name.to_owned(), subscription.webhook);
            change.compares.push(Compare { key: entry.key.clone(), version: entry.version });
            change.writes.push(Write::Put { key: entry.key, value: entry.value });
        }
        Ok(change)
    }
}
