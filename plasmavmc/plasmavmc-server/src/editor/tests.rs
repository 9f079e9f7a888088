//! Fixtures for editor tests, in which several editors can share one store.

mod capacity;
mod devices;
mod drives;
mod groups;
mod images;
mod imports;
mod instances;
mod moves;
mod nodes;
mod pools;
mod projects;
mod rebuilds;
mod recovery;
mod removal;
mod restores;
mod snapshots;
mod standby;
mod templates;
mod volumes;

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, EmbeddedStore, MetadataStore as _, Write, encode};
use plasmavmc_placement::Resources;
use plasmavmc_proto::v1::{CreateInstanceRequest, create_instance_request::Source};
use tempfile::TempDir;

use super::*;
use crate::{
    metadata::{
        NAMESPACE, keys,
        records::{GuestRecord, GuestState, HostRecord, InstanceRecord, ReservedRecord},
    },
    spec::examples::image,
};

const TIMEOUT: Duration = Duration::from_secs(20);
const GIB: u64 = 1 << 30;

/// The store shared by all editors of a test.
struct Cloud {
    store: ServiceStore,
    _dir: TempDir,
}

impl Cloud {
    /// Registers the given nodes, each with capacity for four default-sized instances.
    async fn new(nodes: &[&str]) -> Self {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let cloud = Self { store: ServiceStore::over(Arc::new(store)), _dir: dir };
        for node in nodes {
            cloud.register_node(node, Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 }).await;
        }
        cloud
    }

    async fn register_node(&self, name: &str, capacity: Resources) {
        let value = encode(&HostRecord { capacity, node: name.to_owned(), ..HostRecord::default() }).unwrap();
        let writes = vec![Write::Put { key: keys::host(name), value }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// Writes a node's report on an instance.
    async fn report_guest(&self, node: &str, id: Uuid, (generation, state): (u64, GuestState)) {
        let guest = GuestRecord {
            platform: None,
            refusal: None,
            generation,
            state,
            reason: String::new(),
            percent: 0,
            since_unix_ms: 0,
            is_unresponsive: false,
        };
        let writes = vec![Write::Put { key: keys::guest(node, id), value: encode(&guest).unwrap() }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// Creates an independent editor, as another process would have.
    fn editor(&self) -> Editor {
        Editor::new(self.store.clone(), Hosts::follow(&self.store, Arc::new(|_| false)))
    }

    /// Returns every stored key with its version.
    async fn records(&self) -> Vec<(String, Version)> {
        let page = self.store.scan(keys::PREFIX, 0, None).await.unwrap();
        assert!(page.next.is_none(), "there is more than one page");
        page.records.into_iter().map(|record| (record.key, record.version)).collect()
    }

    /// Removes the one task that an image's deletion has stored, and returns the remaining keys.
    async fn keys_after_cleanup(&self) -> Vec<String> {
        let records = self.records().await.into_iter();
        let (tasks, others): (Vec<_>, Vec<_>) = records.partition(|(key, _)| key.starts_with(keys::CLEANUPS));
        let [(key, version)] = &tasks[..] else { panic!("expected one task: {tasks:?}") };
        self.store.compare_and_delete(key, *version).await.unwrap();
        others.into_iter().map(|(key, _)| key).collect()
    }

    /// Returns the keys of all volume deletion records.
    async fn deletions(&self) -> Vec<String> {
        let keys = self.records().await.into_iter().map(|(key, _)| key);
        keys.filter(|key| key.starts_with(keys::DELETIONS)).collect()
    }

    async fn reserved(&self, node: &str) -> ReservedRecord {
        let entry = photon_records::read(&self.store, &keys::reserved(node)).await.unwrap();
        entry.map(|(_, record)| record).unwrap_or_default()
    }
}

fn author() -> Author {
    Author { is_operator: false, name: "ada".to_owned() }
}

async fn edit<C: Change>(editor: &Editor, project: &str, change: &C) -> Result<C::Output, EditError> {
    Ok(editor.edit(project, &author(), change).await?.0)
}

/// Returns the error message of a change that must fail.
async fn edit_error<C: Change>(editor: &Editor, project: &str, change: &C) -> String {
    match edit(editor, project, change).await {
        Ok(_) => panic!("the change should have failed"),
        Err(error) => error.to_string(),
    }
}

/// Creates a 2 GiB image named `debian`.
async fn create_debian_image(editor: &Editor, project: &str) -> Uuid {
    let id = Uuid::now_v7();
    edit(editor, project, &CreateImage { id, record: image("debian") }).await.unwrap();
    id
}

/// Returns a request for a default-sized instance.
fn from_image(image: &str) -> CreateInstanceRequest {
    CreateInstanceRequest {
        source: Some(Source::Image(image.to_owned())),
        ..CreateInstanceRequest::default()
    }
}

/// Creates an instance as the API does.
async fn launch(
    editor: &Editor,
    project: &str,
    request: &CreateInstanceRequest,
) -> Result<Created, EditError> {
    let host_name = match editor.plan_launch(project, request).await? {
        LaunchPlan::Existing(existing) => return Ok(*existing),
        LaunchPlan::New(host_name) => host_name,
    };
    let change = CreateInstance {
        backup: None,
        imported: &[],
        id: Uuid::now_v7(),
        request,
        host_name: &host_name,
        nics: Vec::new(),
    };
    Ok(editor.launch(project, &author(), &change).await?.0)
}

async fn launch_ok(
    editor: &Editor,
    project: &str,
    request: &CreateInstanceRequest,
) -> (Uuid, InstanceRecord) {
    let Created { instance, record, is_new } = launch(editor, project, request).await.unwrap();
    assert!(is_new);
    (instance, record)
}

/// Returns the error message of a launch that must fail.
async fn launch_error(editor: &Editor, project: &str, request: &CreateInstanceRequest) -> String {
    match launch(editor, project, request).await {
        Ok(_) => panic!("the launch should have failed"),
        Err(error) => error.to_string(),
    }
}

/// Runs both phases of an instance's deletion.
async fn destroy(editor: &Editor, project: &str, id: Uuid) {
    edit(editor, project, &DeleteInstance { id, expected: Version::ABSENT }).await.unwrap();
    edit(editor, project, &PurgeInstance { id }).await.unwrap();
}
