//! Tests that commits reach the plan, and that records from a newer release are tolerated.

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

fn new_informer(store: &ServiceStore, dir: &Path) -> (Informer, watch::Receiver<Arc<Plan>>) {
    let condition = Health::default().condition("balancers");
    Informer::new(store.clone(), keys::PREFIX, dir, Plan::default(), condition).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_change_appears_in_plan() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(&dir.path().join("metadata"), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let (informer, mut plans) = new_informer(&store, dir.path());
    let stopping = CancellationToken::new();
    let edits = async {
        let editor = Editor::new(store, Vec::new());
        let ada = Author { name: "ada".to_owned(), is_operator: true };
        let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
        let spec = LoadBalancerSpec { listeners: vec![listener], ..LoadBalancerSpec::default() };
        let ((id, _), create_version) =
            editor.edit("shop", &ada, &CreateBalancer { spec: &spec }).await.unwrap();
        let plan = timeout(TIMEOUT, plans.wait_for(|plan| plan.version >= create_version))
            .await
            .unwrap()
            .unwrap()
            .clone();
        assert_eq!(plan.listeners.keys().map(|address| address.port()).collect::<Vec<_>>(), [80]);
        let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
        let (is_deleted, delete_version) = editor.edit("shop", &ada, &delete).await.unwrap();
        assert!(is_deleted);
        let plan = timeout(TIMEOUT, plans.wait_for(|plan| plan.version >= delete_version))
            .await
            .unwrap()
            .unwrap()
            .clone();
        assert!(plan.listeners.is_empty());
        stopping.cancel();
    };
    tokio::join!(informer.run(stopping.clone()), edits);
    let checkpoint = fs::read(dir.path().join("balancers.checkpoint")).unwrap();
    assert!(
        DesiredState::load(&checkpoint).unwrap().version > Version::ABSENT,
        "the checkpoint is saved at shutdown"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_record_is_served_from_checkpoint_after_restart() {
    let dir = TempDir::new().unwrap();
    let balancer = Uuid::now_v7();
    let listener = Uuid::now_v7();
    let mut desired = DesiredState { version: Version(1), ..DesiredState::default() };
    desired.balancers.insert(balancer, examples::balancer());
    desired.listeners.insert(listener, examples::listener(balancer, 80, None));
    fs::write(dir.path().join("balancers.checkpoint"), desired.save().unwrap()).unwrap();

    let store = EmbeddedStore::open(&dir.path().join("metadata"), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let newer = r#"{"kind":"Listener","schema":99,"record":{}}"#;
    let key = |kind, id| keys::object(kind, "shop", id);
    store.create(&key(Kind::Balancer, balancer), encode(&examples::balancer()).unwrap()).await.unwrap();
    store.create(&key(Kind::Listener, listener), newer.into()).await.unwrap();
    let (informer, mut plans) = new_informer(&store, dir.path());
    let stopping = CancellationToken::new();
    let assertions = async {
        let result = timeout(TIMEOUT, plans.wait_for(|plan| !plan.outdated.is_empty())).await;
        let plan = result.unwrap().unwrap().clone();
        assert_eq!(plan.listeners.values().map(|listener| listener.id).collect::<Vec<_>>(), [listener]);
        stopping.cancel();
    };
    tokio::join!(informer.run(stopping.clone()), assertions);
}
