//! The namespaces of projects: a cluster with projects and tokens, and the life of a namespace.

mod access;
mod limits;

use std::sync::Arc;

use flaredb_client::{Error, RdbClient, SnapshotChunk};
use flaredb_proto::v1::{
    CommitRequest, CreateProjectNamespaceRequest, NamespaceMode, SetProjectBudgetRequest, Write,
    project_namespaces_client::ProjectNamespacesClient, write::Op,
};
use futures::{TryStreamExt as _, future::join_all, stream};
use metadata_store::FlareDbStore;
use photon_projects::{Editor, Grant, NAMESPACE};
use photon_runtime::{ClientTls, Token};
use tonic::Code;

use crate::{
    audit_log,
    cloud::{Caller, Cloud, RunningNode, create_namespace, wait_for},
    cluster::start_cluster,
};

const SIZE: u64 = 64 << 10;

struct Fixture {
    nodes: Vec<RunningNode>,
    operator: RdbClient,
    editor: Editor,
    cloud: Cloud,
}

struct Tenant {
    id: String,
    token: Token,
    client: RdbClient,
}

impl Fixture {
    async fn start(size: usize) -> Self {
        let cloud = Cloud::new();
        let nodes = start_cluster(&cloud, size).await;
        let operator = cloud.client(&nodes);
        let store = FlareDbStore::over(operator.clone(), NAMESPACE, true).await.unwrap();
        Self { nodes, operator, editor: Editor::new(Arc::new(store)), cloud }
    }

    /// Creates a project with a budget of two namespaces' size, the namespace `notes`, and an editor's token.
    async fn tenant(&self, name: &str) -> Tenant {
        let id = self.editor.create_project(name).await.unwrap().id;
        self.limit(name, |budget| budget.bytes_max = Some(2 * SIZE)).await.unwrap();
        self.operator.projects().create(name, "notes", SIZE).await.unwrap();
        let token = self.token(name, Grant::Editor { project: id.clone() }).await;
        Tenant { id, client: self.client(&token), token }
    }

    /// Returns once every node accepts the token, and so has also cached all earlier changes of budgets.
    async fn token(&self, name: &str, grant: Grant) -> Token {
        let token = self.editor.create_token(name, grant).await.unwrap();
        for node in &self.nodes {
            let client = self.cloud.client_with_token(vec![node.endpoint.clone()], &token);
            wait_for("the token works", async || client.projects().budget("").await.ok()).await;
        }
        token
    }

    async fn limit(&self, project: &str, change: fn(&mut SetProjectBudgetRequest)) -> Result<(), Error> {
        let mut request = SetProjectBudgetRequest { project: project.to_owned(), ..Default::default() };
        change(&mut request);
        self.operator.projects().set_budget(request).await.map(drop)
    }

    fn client(&self, token: &Token) -> RdbClient {
        self.cloud.client_with_token(self.nodes.iter().map(|node| node.endpoint.clone()).collect(), token)
    }

    async fn connect(&self, node: usize, token: &Token) -> Caller {
        self.nodes[node].caller(&ClientTls { token: Some(token.clone()), ..self.cloud.anonymous() }).await
    }

    async fn snapshot(&self) -> Vec<SnapshotChunk> {
        self.operator.maintenance().save_snapshot().await.unwrap().try_collect().await.unwrap()
    }

    async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }
}

fn put(namespace: &str, key: &str, value_bytes: usize) -> CommitRequest {
    let write = Write { key: key.to_owned().into(), op: Some(Op::Put(vec![7; value_bytes].into())) };
    CommitRequest { namespace: namespace.to_owned(), writes: vec![write], ..CommitRequest::default() }
}

fn code<T>(result: Result<T, Error>) -> Code {
    result.map_or_else(|error| error.code(), |_| Code::Ok)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespace_changes_follow_the_budget_and_are_audited() {
    let fixture = Fixture::start(1).await;
    let id = fixture.editor.create_project("shop").await.unwrap().id;
    let client = fixture.client(&fixture.token("ci", Grant::Editor { project: id.clone() }).await);
    let projects = client.projects();
    let operator = fixture.operator.projects();
    assert!(matches!(projects.create("", "photon", SIZE).await, Err(Error::NoSpace { limit: 0, .. })));

    fixture.limit("shop", |budget| budget.bytes_max = Some(2 * SIZE)).await.unwrap();
    assert_eq!(projects.create("", "photon", SIZE).await.unwrap().full_name, format!("{id}/photon"));
    assert_eq!(code(projects.create("", "photon", SIZE).await), Code::AlreadyExists);
    assert_eq!(code(projects.create("", "a/b", SIZE).await), Code::InvalidArgument);
    assert_eq!(code(projects.create("", "unlimited", 0).await), Code::InvalidArgument);
    let large = put("photon", "/photon/project-names/blog", 100 << 10);
    assert_eq!(code(client.commit(large.clone()).await), Code::ResourceExhausted);
    assert_eq!(code(projects.resize("", "photon", 2 * SIZE + 1).await), Code::ResourceExhausted);
    projects.resize("", "photon", 2 * SIZE).await.unwrap();
    client.commit(large).await.unwrap();
    assert_eq!(code(projects.resize("", "photon", SIZE).await), Code::FailedPrecondition);
    let lowered = fixture.limit("shop", |budget| budget.bytes_max = Some(SIZE)).await;
    assert_eq!(code(lowered), Code::FailedPrecondition);

    assert_eq!(code(operator.close(&id, false).await), Code::FailedPrecondition);
    projects.delete("shop", "photon").await.unwrap();
    for (dry_run, bytes_max) in [(true, 2 * SIZE), (false, 0)] {
        operator.close(&id, dry_run).await.unwrap();
        assert_eq!(projects.budget("").await.unwrap().bytes_max, bytes_max);
    }

    let mut entries = audit_log::entries(&fixture.cloud);
    entries.retain(|entry| entry.project == id && entry.code == "ok");
    assert!(entries.iter().any(|entry| entry.action == "SetProjectBudget"));
    let actions: Vec<_> =
        entries.iter().filter(|entry| !entry.is_operator).map(|entry| &entry.action).collect();
    assert_eq!(actions, ["CreateProjectNamespace", "ResizeProjectNamespace", "DeleteProjectNamespace"]);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_creations_at_all_nodes_stay_within_the_budget() {
    let fixture = Fixture::start(3).await;
    let shop = fixture.tenant("shop").await;
    let create = async |node: usize| {
        let name = format!("n{node}");
        let request = CreateProjectNamespaceRequest { name, bytes_max: SIZE, ..Default::default() };
        let mut client = ProjectNamespacesClient::new(fixture.connect(node, &shop.token).await);
        client.create_project_namespace(request).await.err().map(|status| status.code())
    };

    let errors: Vec<_> = join_all([create(0), create(1), create(2)]).await.into_iter().flatten().collect();

    assert_eq!(errors, [Code::ResourceExhausted; 2]);
    fixture.limit("shop", |budget| budget.bytes_max = Some(9 * SIZE)).await.unwrap();
    fixture.limit("shop", |budget| budget.namespaces_max = Some(2)).await.unwrap();
    assert!(matches!(
        shop.client.projects().create("", "third", SIZE).await,
        Err(Error::NoSpace { limit: 2, .. })
    ));
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_keeps_project_namespaces() {
    let live = Fixture::start(1).await;
    let shop = live.tenant("shop").await;
    let revision = shop.client.commit(put("notes", "k", 1)).await.unwrap();
    let full = live.snapshot().await;
    // This history gives its second ID to a system namespace, and does not know the project.
    let other = Fixture::start(1).await;
    create_namespace(&other.operator, "flashdns", NamespaceMode::Strong).await;
    other.operator.commit(put("flashdns", "k", 9)).await.unwrap();

    live.operator.namespaces().delete("photon").await.unwrap();
    shop.client.commit(put("notes", "during", 1)).await.unwrap();
    let maintenance = live.operator.maintenance();
    assert_eq!(
        code(maintenance.restore_snapshot(stream::iter(full.clone())).await),
        Code::FailedPrecondition
    );
    maintenance.restore_snapshot(stream::iter(other.snapshot().await)).await.unwrap();

    let notes = live.operator.projects().get(&shop.id, "notes").await.unwrap();
    assert_eq!(notes.revision, revision + 1);
    let mut history = live.operator.watch(&notes.full_name, "", revision).await.unwrap();
    assert_eq!(history.try_next().await.unwrap().unwrap().events[0].value, Some(vec![7].into()));
    let is_refused =
        async || (code(shop.client.get("notes", "k").await) == Code::Unauthenticated).then_some(());
    wait_for("the restored tokens apply", is_refused).await;

    for name in ["photon", "flashdns"] {
        other.operator.namespaces().delete(name).await.unwrap();
    }
    other.operator.maintenance().restore_snapshot(stream::iter(full)).await.unwrap();
    let client = other.client(&shop.token);
    let read = wait_for("the project works in the copy", async || client.get("notes", "k").await.ok()).await;
    assert_eq!(read.record.unwrap().version, revision);
    live.stop().await;
    other.stop().await;
}
