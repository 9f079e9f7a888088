//! Changes that become plans, and records that only a newer program can read.

use std::{fs, path::Path, sync::Arc, time::Duration};

use fiberlb_proto::v1::{ListenerSpec, LoadBalancerSpec};
use metadata_store::{EmbeddedStore, MetadataStore as _, Version, encode};
use photon_records::DesiredState as _;
use photon_runtime::Health;
use tempfile::TempDir;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;
use crate::{
    editor::{Author, CreateBalancer, DeleteBalancer, Editor},
    metadata::{
        NAMESPACE, ServiceStore,
        keys::{self, Kind},
    },
    plan::examples,
};

const TIMEOUT: Duration = Duration::from_secs(20);

fn feed(store: &ServiceStore, folder: &Path) -> (Informer, watch::Receiver<Arc<Plan>>) {
    let condition = Health::default().condition("balancers");
    Informer::new(store.clone(), keys::PREFIX, folder, Plan::default(), condition).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_in_the_plan_once_it_is_committed() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(&folder.path().join("metadata"), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let (feed, mut plans) = feed(&store, folder.path());
    let stopping = CancellationToken::new();
    let edits = async {
        let (editor, ada) =
            (Editor::new(store, Vec::new()), Author { name: "ada".to_owned(), is_operator: true });
        let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
        let spec = LoadBalancerSpec { listeners: vec![listener], ..LoadBalancerSpec::default() };
        let ((id, _), made) = editor.edit("shop", &ada, &CreateBalancer { spec: &spec }).await.unwrap();
        let plan =
            timeout(TIMEOUT, plans.wait_for(|plan| plan.version >= made)).await.unwrap().unwrap().clone();
        assert_eq!(plan.listeners.keys().map(|address| address.port()).collect::<Vec<_>>(), [80]);
        let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
        let (is_gone, gone) = editor.edit("shop", &ada, &delete).await.unwrap();
        assert!(is_gone);
        let plan =
            timeout(TIMEOUT, plans.wait_for(|plan| plan.version >= gone)).await.unwrap().unwrap().clone();
        assert!(plan.listeners.is_empty());
        stopping.cancel();
    };
    tokio::join!(feed.run(stopping.clone()), edits);
    let saved = fs::read(folder.path().join("balancers.checkpoint")).unwrap();
    assert!(DesiredState::load(&saved).unwrap().version > Version::ABSENT, "it is saved at the end");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_newer_program_has_written_is_served_as_it_was_before_a_restart() {
    let folder = TempDir::new().unwrap();
    let (balancer, listener) = (Uuid::now_v7(), Uuid::now_v7());
    let mut wanted = DesiredState { version: Version(1), ..DesiredState::default() };
    wanted.balancers.insert(balancer, examples::balancer());
    wanted.listeners.insert(listener, examples::listener(balancer, 80, None));
    fs::write(folder.path().join("balancers.checkpoint"), wanted.save().unwrap()).unwrap();

    let store = EmbeddedStore::open(&folder.path().join("metadata"), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let newer = r#"{"kind":"Listener","schema":99,"record":{}}"#;
    let key = |kind, id| keys::object(kind, "shop", id);
    store.create(&key(Kind::Balancer, balancer), encode(&examples::balancer()).unwrap()).await.unwrap();
    store.create(&key(Kind::Listener, listener), newer.into()).await.unwrap();
    let ((feed, mut plans), stopping) = (feed(&store, folder.path()), CancellationToken::new());
    let looks = async {
        let known = timeout(TIMEOUT, plans.wait_for(|plan| !plan.outdated.is_empty())).await;
        let plan = known.unwrap().unwrap().clone();
        assert_eq!(plan.listeners.values().map(|listener| listener.id).collect::<Vec<_>>(), [listener]);
        stopping.cancel();
    };
    tokio::join!(feed.run(stopping.clone()), looks);
}
