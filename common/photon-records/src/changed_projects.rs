//! Tells another service which projects have changed, so that it need not poll each resource that it follows.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use metadata_store::{Follow, LazyStore, Update};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

/// With more entries, the log starts again.
const PROJECTS_MAX: usize = 10_000;

/// A log in memory of the projects whose records have changed. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct ChangedProjects {
    log: Arc<Mutex<Log>>,
    first_use: Arc<Notify>,
}

#[derive(Debug)]
struct Log {
    /// Replaced whenever a change may have been missed.
    id: Uuid,
    sequence: u64,
    /// The sequence number of each project's last change.
    projects: BTreeMap<String, u64>,
}

impl Default for Log {
    fn default() -> Self {
        Self { id: Uuid::now_v7(), sequence: 0, projects: BTreeMap::new() }
    }
}

impl ChangedProjects {
    /// Watches the records under `PREFIX/PROJECT/`, starting at the first call of [`Self::since`]. Never returns.
    pub async fn run(self, store: LazyStore, prefixes: &'static [&'static str]) {
        self.first_use.notified().await;
        join_all(prefixes.iter().map(|prefix| self.follow(store.clone(), prefix))).await;
    }

    async fn follow(&self, store: LazyStore, prefix: &str) {
        let mut follow = Follow::new(Arc::new(store), prefix);
        loop {
            match follow.next().await {
                Update::Revision(revision) => {
                    let paths = revision.events.iter().filter_map(|event| event.key.strip_prefix(prefix));
                    paths.filter_map(|path| path.split('/').next()).for_each(|project| self.add(project));
                }
                Update::Page(_) | Update::Lost(_) => *self.log.lock() = Log::default(),
            }
        }
    }

    fn add(&self, project: &str) {
        let mut log = self.log.lock();
        if log.projects.len() >= PROJECTS_MAX {
            *log = Log::default();
        }
        log.sequence += 1;
        let sequence = log.sequence;
        log.projects.insert(project.to_owned(), sequence);
    }

    /// Returns the cursor for the next call, and the projects that have changed since the call that returned
    /// `cursor`. `None` means that any project may have changed.
    pub fn since(&self, cursor: &str) -> (String, Option<Vec<String>>) {
        self.first_use.notify_one();
        let log = self.log.lock();
        let prefix = format!("{}/", log.id);
        let seen = cursor.strip_prefix(&prefix).and_then(|sequence| sequence.parse::<u64>().ok());
        let projects = seen.map(|seen| {
            let changed = log.projects.iter().filter(|(_, sequence)| **sequence > seen);
            changed.map(|(project, _)| project.clone()).collect()
        });
        (format!("{prefix}{}", log.sequence), projects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_each_change_once_and_all_for_an_unknown_cursor() {
        let changes = ChangedProjects::default();
        changes.add("earlier");
        let (first, projects) = changes.since("");
        assert_eq!(projects, None);

        changes.add("shop");
        let (second, projects) = changes.since(&first);

        assert_eq!(projects, Some(vec!["shop".to_owned()]));
        assert_eq!(changes.since(&second).1, Some(Vec::new()));
        assert_eq!(ChangedProjects::default().since(&second).1, None);
    }
}
