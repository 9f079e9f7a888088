//! Caches the first page of instance lists, which consoles and scripts request repeatedly.
//!
//! Every list asks the store for its current revision, so it reflects all acknowledged writes of any process.
//! A cached page is used only at the revision at which it was read. It reaches a later one through the
//! updates in between, if a watch has delivered them all. Otherwise the records are read again, and only those
//! with a new version are decoded. Versions never repeat, even after a restore.

mod changes;

use std::{collections::HashMap, sync::Arc};

use metadata_store::{MetadataStore as _, Record, StoreError, Version};
use parking_lot::Mutex;
use photon_records::Listed;
use plasmavmc_proto::v1::{Instance, ListInstancesResponse};

use self::changes::RecentChanges;
use super::wire;
use crate::{
    editor::{EditError, Stored},
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::InstanceRecord,
    },
    status::Observation,
};

/// The limit on the stored size of all cached records, enough for several full pages.
const BYTES_MAX: usize = 4 << 20;
const PAGES_MAX: usize = 64;

/// Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct InstanceLists {
    /// Least recently used first.
    pages: Arc<Mutex<Vec<CachedPage>>>,
    changes: Arc<RecentChanges>,
}

#[derive(Clone, Default)]
struct CachedPage {
    /// The key prefix of a project's instances, or of all instances.
    prefix: String,
    page_size: u32,
    /// The store's revision just before the records were read.
    revision: Version,
    entries: Vec<Arc<Entry>>,
    next_page_token: String,
    /// The stored size of the records.
    bytes: usize,
}

/// An instance's record and its message.
struct Entry {
    source: Arc<Source>,
    /// The version of the node's report that the message shows.
    report_version: Version,
    is_node_up: bool,
    message: Instance,
}

/// A decoded record.
struct Source {
    key: String,
    report_key: String,
    bytes: usize,
    stored: Stored<InstanceRecord>,
}

impl InstanceLists {
    /// Lists the first page of a project's instances, or of all instances. Performs no access check.
    pub(super) async fn first_page(
        &self,
        store: &ServiceStore,
        project: Option<&str>,
        page_size: u32,
        observation: &Observation,
    ) -> Result<ListInstancesResponse, EditError> {
        let prefix = keys::collection_prefix(Kind::Instance, project);
        let revision = store.revision(&prefix).await?;
        let cached = self.get(&prefix, page_size);
        let mut page = cached.unwrap_or_else(|| CachedPage { prefix, page_size, ..CachedPage::default() });
        if page.revision != revision {
            let updates = self.changes.updates(store, &page.prefix, page.revision, revision);
            if updates.and_then(|updates| page.apply(&updates, revision, observation)).is_none() {
                page.reload(store, revision, observation).await?;
            }
        }
        page.update_statuses(observation);
        let instances = page.entries.iter().map(|entry| entry.message.clone()).collect();
        let next_page_token = page.next_page_token.clone();
        self.insert(page);
        Ok(ListInstancesResponse { instances, next_page_token })
    }

    fn get(&self, prefix: &str, page_size: u32) -> Option<CachedPage> {
        self.pages.lock().iter().find(|page| page.is_for(prefix, page_size)).cloned()
    }

    fn insert(&self, page: CachedPage) {
        let mut pages = self.pages.lock();
        pages.retain(|cached| !cached.is_for(&page.prefix, page.page_size));
        if page.bytes <= BYTES_MAX {
            pages.push(page);
        }
        while pages.len() > PAGES_MAX || pages.iter().map(|page| page.bytes).sum::<usize>() > BYTES_MAX {
            pages.remove(0);
        }
    }
}

impl CachedPage {
    fn is_for(&self, prefix: &str, page_size: u32) -> bool {
        self.page_size == page_size && self.prefix == prefix
    }

    /// Applies the updates up to `revision`. Returns `None` if the page must be read again instead.
    fn apply(&mut self, updates: &[Record], revision: Version, observation: &Observation) -> Option<()> {
        // A token names the revision at which its page was read, which may be compacted by now.
        if !self.next_page_token.is_empty() || self.revision == Version::ABSENT {
            return None;
        }
        for record in updates {
            let index = self.entries.binary_search_by(|entry| entry.source.key.cmp(&record.key)).ok()?;
            let entry = &mut self.entries[index];
            if entry.source.stored.version < record.version {
                self.bytes = self.bytes - entry.source.bytes + record.value.len();
                *entry = Entry::new(Source::decode(record).ok()?, observation);
            }
        }
        self.revision = revision;
        Some(())
    }

    /// Reads the records at `revision` or a later one. In the latter case, no future list is at `revision`.
    async fn reload(
        &mut self,
        store: &ServiceStore,
        revision: Version,
        observation: &Observation,
    ) -> Result<(), EditError> {
        let previous: HashMap<&str, &Arc<Entry>> =
            self.entries.iter().map(|entry| (entry.source.key.as_str(), entry)).collect();
        let read = |record: &Record| match previous.get(record.key.as_str()) {
            Some(entry) if entry.source.stored.version == record.version => Ok(Some(Arc::clone(entry))),
            _ => Ok(Some(Entry::new(Source::decode(record)?, observation))),
        };
        let Listed { items, next_page_token } =
            photon_records::page(store, &self.prefix, (self.page_size, ""), read).await?;
        self.revision = revision;
        self.bytes = items.iter().map(|entry| entry.source.bytes).sum();
        self.entries = items;
        self.next_page_token = next_page_token;
        Ok(())
    }

    /// Rebuilds the messages of the instances whose report or node has changed.
    fn update_statuses(&mut self, observation: &Observation) {
        for entry in &mut self.entries {
            let source = &entry.source;
            if entry.report_version != observation.report_version(&source.report_key)
                || entry.is_node_up != observation.is_node_up(&source.stored.record.machine)
            {
                *entry = Entry::new(Arc::clone(source), observation);
            }
        }
    }
}

impl Entry {
    fn new(source: Arc<Source>, observation: &Observation) -> Arc<Self> {
        let stored = &source.stored;
        let status = observation.instance_status(stored.id, &stored.record);
        Arc::new(Self {
            report_version: observation.report_version(&source.report_key),
            is_node_up: observation.is_node_up(&stored.record.machine),
            message: wire::instance(stored.clone(), status),
            source,
        })
    }
}

impl Source {
    fn decode(record: &Record) -> Result<Arc<Self>, StoreError> {
        let stored = Stored::<InstanceRecord>::read(record)?;
        let report_key = keys::guest(&stored.record.machine, stored.id);
        Ok(Arc::new(Self { key: record.key.clone(), report_key, bytes: record.value.len(), stored }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(project: usize, bytes: usize) -> CachedPage {
        CachedPage { prefix: project.to_string(), bytes, ..CachedPage::default() }
    }

    fn cached_projects(lists: &InstanceLists) -> Vec<String> {
        lists.pages.lock().iter().map(|page| page.prefix.clone()).collect()
    }

    #[test]
    fn least_recently_used_pages_are_evicted_at_either_limit() {
        let lists = InstanceLists::default();
        for project in [1, 2, 1, 3] {
            lists.insert(page(project, BYTES_MAX / 2));
        }
        lists.insert(page(4, BYTES_MAX + 1));
        assert_eq!(cached_projects(&lists), ["1", "3"]);

        (0..2 * PAGES_MAX).for_each(|project| lists.insert(page(project, 0)));
        assert_eq!(cached_projects(&lists).len(), PAGES_MAX);
    }
}
