//! Records the changes of a checked call, from which its service works out the interruptions.

use std::{mem, sync::Arc};

use futures::future::try_join_all;
use metadata_store::{Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch, Write};
use parking_lot::Mutex;
use tonic::Status;

use super::v1::{Assessment, Dependency, Inquiry, Interruption, Outage};

const READ_CONCURRENCY: usize = 32;

/// A record that a call has created, replaced or deleted.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RecordChange {
    /// The record's key.
    pub key: String,
    /// `None` for a creation.
    pub before: Option<Record>,
    /// `None` for a deletion.
    pub after: Option<Record>,
}

/// Answers the inquiries of one dry run.
#[tonic::async_trait]
pub trait Assessor: Send {
    /// Returns what `changes` and the inquiry's outages interrupt. `store` has the records after the changes,
    /// which are in the order of their commits.
    async fn assess(
        &mut self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        inquiry: Inquiry,
    ) -> Result<Assessment, Status>;
}

impl Interruption {
    /// Describes the interruption of a resource.
    pub fn new(kind: &str, name: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), name: name.into(), reason: reason.into(), ..Self::default() }
    }

    /// Names the resource's project.
    #[must_use]
    pub fn in_project(self, id: &str, name: String) -> Self {
        Self { project_id: id.to_owned(), project: name, ..self }
    }
}

impl Outage {
    /// Describes an outage that a call causes.
    pub fn new(reference: impl ToString, cause: impl Into<String>) -> Self {
        Self { reference: reference.to_string(), cause: cause.into(), is_existing: false }
    }

    /// Describes the deletion of a `bucket` or a `zone`.
    pub fn deletion(kind: &str, name: &str) -> Self {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        Self::new(format!("{kind}/{name}"), format!("{kind} {name} is deleted"))
    }

    /// Describes an outage that began before the call.
    pub fn existing(reference: impl ToString) -> Self {
        Self { is_existing: true, ..Self::new(reference, "") }
    }
}

impl Dependency {
    /// Describes traffic to a member, without the network port that it follows.
    pub fn new(subnet_id: impl ToString, address: std::net::SocketAddr, is_udp: bool) -> Self {
        let subnet_id = subnet_id.to_string();
        let transport = if is_udp { "udp" } else { "tcp" };
        Self {
            key: format!("{subnet_id}/{address}/{transport}"),
            subnet_id,
            address: address.ip().to_string(),
            port: address.port().into(),
            is_udp,
            port_id: String::new(),
        }
    }
}

pub(super) struct RecordingStore {
    base: Arc<dyn MetadataStore>,
    changes: Mutex<Vec<RecordChange>>,
}

impl RecordingStore {
    pub(super) fn new(base: Arc<dyn MetadataStore>) -> Self {
        Self { base, changes: Mutex::default() }
    }

    pub(super) fn take_changes(&self) -> Vec<RecordChange> {
        mem::take(&mut self.changes.lock())
    }
}

#[tonic::async_trait]
impl MetadataStore for RecordingStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.base.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.base.page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let writes = commit.writes.clone();
        let mut previous = Vec::new();
        for chunk in writes.chunks(READ_CONCURRENCY) {
            let reads: Vec<_> =
                chunk.iter().map(|write| self.base.get(write.key(), Version::ABSENT)).collect();
            previous.extend(try_join_all(reads).await?);
        }
        let version = self.base.commit(commit).await?;
        let changes = writes.into_iter().zip(previous).map(|(write, before)| {
            let key = write.key().to_owned();
            let after = match write {
                Write::Put { key, value } => Some(Record { key, value, version }),
                Write::Delete { .. } => None,
            };
            RecordChange { key, before, after }
        });
        self.changes.lock().extend(changes);
        Ok(version)
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.base.watch(prefix, from).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.base.size_bytes().await
    }
}
