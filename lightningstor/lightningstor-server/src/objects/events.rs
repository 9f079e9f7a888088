//! The transactional outbox for webhooks: the commit that changes an object also queues its events.
//!
//! A queue is counted in usage rows under the webhook's ID, as a bucket's objects are. Its limit is a quota on
//! those rows, so it is exact, and a commit that would exceed it changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{Compare, Record, StoreError, Write};
use uuid::Uuid;

use super::Cause;
use crate::{
    accounting::{
        budgets::{Footprint, charge_for},
        usage::Usage,
    },
    catalog::Bucket,
    clock,
    commits::Change,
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
        for webhook in self.webhooks(bucket, key) {
            self.enqueue_for(webhook, bucket, key, change)?;
        }
        Ok(())
    }

    /// The webhooks that subscribe to the event.
    pub(super) fn webhooks(self, bucket: &Bucket, key: &str) -> BTreeSet<Uuid> {
        let subscriptions = bucket.record.subscriptions.iter();
        let selecting = subscriptions.filter(|subscription| subscription.select(self.name, key).is_some());
        selecting.map(|subscription| subscription.webhook).collect()
    }

    /// Like [`Self::enqueue`] for one webhook, with its first subscription that selects the event.
    pub(super) fn enqueue_for(
        self,
        webhook: Uuid,
        bucket: &Bucket,
        key: &str,
        change: &mut Change,
    ) -> Result<(), StoreError> {
        let mut own =
            bucket.record.subscriptions.iter().filter(|subscription| subscription.webhook == webhook);
        let selected =
            own.find_map(|subscription| Some((subscription, subscription.select(self.name, key)?)));
        let Some((subscription, name)) = selected else { return Ok(()) };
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
        change.usage.push((webhook, ONE_EVENT));
        change.charge(webhook, Footprint::from_charge(charge_for(value.len())));
        let key = format!("{}{}", keys::events(webhook), Uuid::now_v7().simple());
        change.writes.push(Write::Put { key, value });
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
