//! The transactional outbox for webhooks: the commit that changes an object also queues its events.
//!
//! A queue is counted in usage rows under the webhook's ID, as a bucket's objects are. Its limit is a quota on
//! those rows, so it is exact, and a commit that would exceed it changes nothing.

use std::collections::BTreeMap;

use metadata_store::{Compare, Record, StoreError, Write};
use uuid::Uuid;

use super::{ATTEMPTS_MAX, Cause, ObjectError, Objects};
use crate::{
    accounting::{
        budgets::{Footprint, charge_for},
        usage::Usage,
    },
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{
        head::{Head, HeadSummary},
        keys,
        webhooks::EventRecord,
    },
    rules::notifications::{self, Format},
};

const ONE_EVENT: Usage = Usage { objects: 1, bytes: 0 };

tokio::task_local! {
    /// The ID of the current S3 request.
    pub(crate) static REQUEST_ID: u64;
}

/// Something that happened to an object version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event<'a> {
    name: &'static str,
    summary: &'a HeadSummary,
    /// `None` for a deletion.
    head: Option<&'a Head>,
}

impl<'a> Event<'a> {
    /// A read of a version, or a change of its details.
    pub(super) fn on(name: &'static str, head: &'a Head) -> Self {
        Self { name, summary: &head.summary, head: Some(head) }
    }

    /// A new object. `summary` has the version ID that `head` was given.
    pub(super) fn created(cause: Cause, summary: &'a HeadSummary, head: &'a Head) -> Self {
        let name = match cause {
            Cause::Form => notifications::POST,
            Cause::Copy | Cause::Rollback => notifications::COPY,
            Cause::Multipart => notifications::COMPLETE,
            Cause::Service | Cause::Request | Cause::Lifecycle => notifications::PUT,
        };
        Self { name, summary, head: Some(head) }
    }

    pub(super) fn marker_created(cause: Cause, summary: &'a HeadSummary) -> Self {
        let is_expiry = cause == Cause::Lifecycle;
        let name = if is_expiry { notifications::EXPIRE_MARKER } else { notifications::DELETE_MARKER };
        Self { name, summary, head: None }
    }

    /// The permanent deletion of a version.
    pub(super) fn deleted(cause: Cause, summary: &'a HeadSummary) -> Self {
        let name = if cause == Cause::Lifecycle { notifications::EXPIRE } else { notifications::DELETE };
        Self { name, summary, head: None }
    }

    /// Adds the event to `change`, once for each webhook that subscribes to it. The change must compare the
    /// bucket.
    pub(super) fn enqueue(self, bucket: &Bucket, key: &str, change: &mut Change) -> Result<(), StoreError> {
        let mut webhooks = Vec::new();
        for subscription in &bucket.record.subscriptions {
            let Some(name) = subscription.select(self.name, key) else { continue };
            if webhooks.contains(&subscription.webhook) {
                continue;
            }
            webhooks.push(subscription.webhook);
            let head = self.head.filter(|_| subscription.format == Format::Minio);
            let record = EventRecord {
                name: name.to_owned(),
                unix_ms: clock::unix_ms(),
                format: subscription.format,
                subscription: subscription.id.clone(),
                bucket: bucket.name.clone(),
                key: key.to_owned(),
                principal: principal(bucket).to_owned(),
                address: bucket.actor.address,
                request_id: REQUEST_ID.try_with(|id| format!("{id:016X}")).unwrap_or_default(),
                version: bucket.record.versioning.map(|_| self.summary.version().to_string()),
                content: self.head.map(|_| (self.summary.bytes, self.summary.etag())),
                headers: head.map(reported_headers).unwrap_or_default(),
            };
            let value = metadata_store::encode(&record)?;
            change.usage.push((subscription.webhook, ONE_EVENT));
            change.charge(subscription.webhook, Footprint::from_charge(charge_for(value.len())));
            let key = format!("{}{}", keys::events(subscription.webhook), Uuid::now_v7().simple());
            change.writes.push(Write::Put { key, value });
        }
        Ok(())
    }
}

fn principal(bucket: &Bucket) -> &str {
    match (bucket.actor.identity.signature(), bucket.actor.cause) {
        (Some(signature), _) => &signature.access_key,
        (None, Cause::Service | Cause::Lifecycle | Cause::Rollback) => "lightningstor",
        (None, _) => "anonymous",
    }
}

fn reported_headers(head: &Head) -> BTreeMap<String, String> {
    let fields = head.details.headers.iter();
    let fields = fields.filter(|field| field.name == "content-type" || field.name.starts_with("x-amz-meta-"));
    fields.map(|field| (field.name.clone(), field.value.clone())).collect()
}

/// Builds the change that removes events from a webhook's queue, unless another process has done so.
pub(crate) fn dequeue<'a>(webhook: Uuid, events: impl IntoIterator<Item = &'a Record>) -> Change {
    let mut change = Change::default();
    for event in events {
        change.compares.push(Compare { key: event.key.clone(), version: event.version });
        change.writes.push(Write::Delete { key: event.key.clone() });
        change.usage.push((webhook, -ONE_EVENT));
        change.charge(webhook, -Footprint::from_charge(charge_for(event.value.len())));
    }
    change
}

impl Objects {
    /// Queues the event of a read, which must succeed before the object is returned.
    pub(crate) async fn record_read(
        &self,
        bucket: &Bucket,
        key: &str,
        name: &'static str,
        head: &Head,
    ) -> Result<(), ObjectError> {
        let mut bucket = bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let mut change = Change::default();
            Event::on(name, head).enqueue(&bucket, key, &mut change)?;
            if change.writes.is_empty() {
                return Ok(());
            }
            change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
            match self.commit_in(&bucket, change).await {
                Err(CommitError::Conflict(_)) => bucket = self.reload_bucket(&bucket).await?,
                result => return result.map_err(|error| ObjectError::in_bucket(&bucket, error)),
            }
        }
        Err(ObjectError::Contended)
    }
}
