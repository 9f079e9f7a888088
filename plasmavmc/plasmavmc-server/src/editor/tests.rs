//! Several processes that change the same, and what is left when they are done.

mod groups;
mod images;
mod instances;
mod machines;
mod moves;
mod projects;
mod recovery;
mod removal;
mod snapshots;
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

/// Where all processes of a test keep what they have.
struct Cloud {
    store: ServiceStore,
    _folder: TempDir,
}

impl Cloud {
    /// With these machines, each of which has room for four instances of the smallest size.
    async fn new(machines: &[&str]) -> Self {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let cloud = Self { store: ServiceStore::over(Arc::new(store)), _folder: folder };
        for machine in machines {
            cloud.machine(machine, Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 }).await;
        }
        cloud
    }

    /// A machine says what it has.
    async fn machine(&self, name: &str, capacity: Resources) {
        let value = encode(&HostRecord { capacity, ..HostRecord::default() }).unwrap();
        let writes = vec![Write::Put { key: keys::host(name), value }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// A machine says what an instance does since this generation.
    async fn guest(&self, machine: &str, id: Uuid, (generation, state): (u64, GuestState)) {
        let guest = GuestRecord {
            refusal: None,
            generation,
            state,
            reason: String::new(),
            percent: 0,
            since_unix_ms: 0,
        };
        let writes = vec![Write::Put { key: keys::guest(machine, id), value: encode(&guest).unwrap() }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// Another process.
    fn editor(&self) -> Editor {
        Editor::new(self.store.clone(), Hosts::follow(&self.store, Arc::new(|_| false)))
    }

    /// All that is stored, and since when.
    async fn records(&self) -> Vec<(String, Version)> {
        let page = self.store.scan(keys::PREFIX, 0, None).await.unwrap();
        assert!(page.next.is_none(), "there is more than one page");
        page.records.into_iter().map(|record| (record.key, record.version)).collect()
    }

    /// The volumes whose files machines are to delete, by the keys of the orders.
    async fn deletions(&self) -> Vec<String> {
        let keys = self.records().await.into_iter().map(|(key, _)| key);
        keys.filter(|key| key.starts_with(keys::DELETIONS)).collect()
    }

    async fn reserved(&self, machine: &str) -> ReservedRecord {
        let found = photon_records::read(&self.store, &keys::reserved(machine)).await.unwrap();
        found.map(|(_, record)| record).unwrap_or_default()
    }
}

fn author() -> Author {
    Author { is_operator: false, name: "ada".to_owned() }
}

async fn edit<C: Change>(editor: &Editor, project: &str, change: &C) -> Result<C::Made, EditError> {
    Ok(editor.edit(project, &author(), change).await?.0)
}

/// Why a change is refused.
async fn refusal<C: Change>(editor: &Editor, project: &str, change: &C) -> String {
    match edit(editor, project, change).await {
        Ok(_) => panic!("it was not refused"),
        Err(error) => error.to_string(),
    }
}

/// An image of 2 GiB.
async fn debian(editor: &Editor, project: &str) -> Uuid {
    let id = Uuid::now_v7();
    edit(editor, project, &CreateImage { id, record: image("debian") }).await.unwrap();
    id
}

/// An instance of the smallest size.
fn of(image: &str) -> CreateInstanceRequest {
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
    let host_name = match editor.prospect(project, request).await? {
        LaunchPlan::Made(made) => return Ok(*made),
        LaunchPlan::New(host_name) => host_name,
    };
    let change =
        CreateInstance { backup: None, id: Uuid::now_v7(), request, host_name: &host_name, nics: Vec::new() };
    Ok(editor.launch(project, &author(), &change).await?.0)
}

async fn launched(editor: &Editor, project: &str, request: &CreateInstanceRequest) -> (Uuid, InstanceRecord) {
    let Created { instance, record, is_new } = launch(editor, project, request).await.unwrap();
    assert!(is_new);
    (instance, record)
}

/// Why there is no such instance.
async fn unlaunched(editor: &Editor, project: &str, request: &CreateInstanceRequest) -> String {
    match launch(editor, project, request).await {
        Ok(_) => panic!("it was not refused"),
        Err(error) => error.to_string(),
    }
}

/// Deletes an instance, as its owner and its machine do together.
async fn destroy(editor: &Editor, project: &str, id: Uuid) {
    edit(editor, project, &DeleteInstance { id, expected: Version::ABSENT }).await.unwrap();
    edit(editor, project, &ForgetInstance { id }).await.unwrap();
}
