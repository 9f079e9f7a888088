//! The store of one declared call, which checks its precondition and adds its mark to commits.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use metadata_store::{Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch, Write};
use parking_lot::Mutex;
use photon_runtime::advice::invalid_field;
use serde::Deserialize;
use tonic::Status;

use super::{
    Mark, ResourceKind, Schema,
    marks::{self, WHOLE_RECORD},
    v1::{Declaration, Precondition},
};

pub(super) struct DeclaringStore {
    base: Arc<dyn MetadataStore>,
    method: &'static str,
    /// The kind that the method creates or updates.
    kind: Option<&'static ResourceKind>,
    /// The other kinds that list the method. It creates their resources together with its own.
    companions: Vec<&'static ResourceKind>,
    pub(super) mark: Option<Mark>,
    expected: Option<Expected>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The call has written the expected record, so its further commits find another version.
    is_precondition_used: bool,
    is_precondition_violated: bool,
    written_version: Option<Version>,
}

/// A stored record, of which only the name is read.
#[derive(Deserialize)]
struct NamedEnvelope {
    record: NamedRecord,
}

#[derive(Deserialize)]
struct NamedRecord {
    name: String,
}

struct Expected {
    prefix: &'static str,
    resource: Precondition,
}

impl Expected {
    fn new(schema: &Schema, resource: Precondition) -> Result<Self, Status> {
        let kinds = schema.kinds.iter().filter(|kind| kind.has_id_in_key);
        let Some(kind) = kinds.clone().find(|kind| kind.name == resource.kind) else {
            let names: Vec<_> = kinds.map(|kind| kind.name).collect();
            let description = format!("expected one of {}", names.join(", "));
            return Err(invalid_field("declaration.expected.kind", description));
        };
        Ok(Self { prefix: kind.prefix, resource })
    }

    fn is_at(&self, key: &str) -> bool {
        key.starts_with(self.prefix) && key.rsplit('/').next() == Some(&self.resource.id)
    }
}

impl DeclaringStore {
    pub(super) fn new(
        base: Arc<dyn MetadataStore>,
        schema: &Schema,
        method: &'static str,
        mut declaration: Declaration,
    ) -> Result<Self, Status> {
        let expected =
            declaration.expected.take().map(|resource| Expected::new(schema, resource)).transpose()?;
        let mut kinds = schema.kinds.iter().filter(|kind| kind.methods.contains(&method));
        let kind = kinds.next();
        let companions = kinds.collect();
        let mark = match kind {
            Some(kind) => Mark::validate(declaration, kind.mark_bytes_max)?,
            None => None,
        };
        Ok(Self { base, method, kind, companions, mark, expected, progress: Mutex::default() })
    }

    pub(super) fn written_version(&self) -> Option<Version> {
        self.progress.lock().written_version
    }

    /// Fails if a commit was refused because of the precondition.
    pub(super) fn precondition_status(&self) -> Result<(), Status> {
        match &self.expected {
            Some(Expected { resource, .. }) if self.progress.lock().is_precondition_violated => {
                let Precondition { kind, id, version } = resource;
                Err(Status::aborted(format!("{kind} {id} has changed since version {version}")))
            }
            _ => Ok(()),
        }
    }

    /// A handler compares the version that it has read, so the commit itself enforces the precondition. Returns
    /// whether the commit writes the expected record.
    fn check_precondition(&self, commit: &Commit) -> Result<bool, StoreError> {
        let mut progress = self.progress.lock();
        let Some(expected) = self.expected.as_ref().filter(|_| !progress.is_precondition_used) else {
            return Ok(false);
        };
        let version = Version(expected.resource.version);
        if commit.compares.iter().any(|compare| expected.is_at(&compare.key) && compare.version != version) {
            progress.is_precondition_violated = true;
            // The handler would retry after a conflict.
            return Err(StoreError::invalid("expected", version.to_string(), "the current version"));
        }
        Ok(commit.writes.iter().any(|write| expected.is_at(write.key())))
    }

    /// Returns whether the commit stores a record of the method's kind.
    async fn add_marks(&self, commit: &mut Commit) -> Result<bool, StoreError> {
        let Some(kind) = self.kind else { return Ok(false) };
        let versions: HashMap<&str, Version> =
            commit.compares.iter().map(|compare| (compare.key.as_str(), compare.version)).collect();
        let mut stores_kind = false;
        for write in &mut commit.writes {
            let Write::Put { key, value } = write else { continue };
            if !key.starts_with(kind.prefix) {
                if versions.get(key.as_str()) == Some(&Version::ABSENT) {
                    self.mark_companion(key, value)?;
                }
                continue;
            }
            stores_kind = true;
            let Some(mark) = &self.mark else { continue };
            let previous = match versions.get(key.as_str()) {
                Some(&Version::ABSENT) => None,
                _ if kind.parts.is_none() && !self.replaces_notes(mark) => continue,
                // If this differs from the record that the handler has read, the commit conflicts.
                _ => self.base.get(key, Version::ABSENT).await?,
            };
            *value = self.marked(kind, mark, key, value, previous.as_ref())?;
        }
        Ok(stores_kind)
    }

    /// Gives a new record of a companion kind to the file, under the record's own name.
    fn mark_companion(&self, key: &str, value: &mut Bytes) -> Result<(), StoreError> {
        let kind = self.companions.iter().find(|kind| key.starts_with(kind.prefix));
        let Some((kind, mark)) = kind.zip(self.mark.as_ref()) else { return Ok(()) };
        let envelope: NamedEnvelope =
            serde_json::from_slice(value).map_err(|error| StoreError::corrupt(key, error))?;
        let mark = Mark { file: mark.file.clone(), name: envelope.record.name, notes: BTreeMap::new() };
        *value = self.marked(kind, &mark, key, value, None)?;
        Ok(())
    }

    fn replaces_notes(&self, mark: &Mark) -> bool {
        !mark.notes.is_empty() && (self.method.starts_with("Update") || self.method.starts_with("Put"))
    }

    fn marked(
        &self,
        kind: &ResourceKind,
        mark: &Mark,
        key: &str,
        value: &[u8],
        previous: Option<&Record>,
    ) -> Result<Bytes, StoreError> {
        let parts_of = |value: &[u8]| match kind.parts {
            Some(parts) => parts(key, value),
            None => Ok(vec![WHOLE_RECORD.to_owned()]),
        };
        let parts = parts_of(value)?;
        let previous_parts = previous.map(|record| parts_of(&record.value)).transpose()?.unwrap_or_default();
        let mut marks = previous.map(marks::read).transpose()?.unwrap_or_default();
        if kind.parts.is_some() {
            marks.retain(|part, _| part == WHOLE_RECORD || parts.contains(part));
        }
        for part in parts {
            // An update may create a resource implicitly, such as the default security group.
            let is_created = !previous_parts.contains(&part) && !self.method.starts_with("Update");
            let is_own = marks.get(&part).is_some_and(|stored| stored.is_same_entry(mark));
            if is_created || (is_own && self.replaces_notes(mark)) {
                marks.insert(part, mark.clone());
            }
        }
        marks::write(key, value, &marks)
    }
}

#[tonic::async_trait]
impl MetadataStore for DeclaringStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.base.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.base.page(scan, token).await
    }

    async fn commit(&self, mut commit: Commit) -> Result<Version, StoreError> {
        let uses_precondition = self.check_precondition(&commit)?;
        let stores_kind = self.add_marks(&mut commit).await?;
        let version = self.base.commit(commit).await?;
        let mut progress = self.progress.lock();
        progress.is_precondition_used |= uses_precondition;
        if stores_kind {
            progress.written_version = Some(version);
        }
        Ok(version)
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.base.watch(prefix, from).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.base.size_bytes().await
    }
}
