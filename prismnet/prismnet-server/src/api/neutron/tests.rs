//! Tests of the Neutron API, with requests as its clients send them.

mod collections;
mod errors;
mod workflows;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, to_bytes},
    http::{Request, StatusCode},
};
use metadata_store::EmbeddedStore;
use photon_projects::{DEFAULT_PROJECT, Editor as ProjectsEditor, Grant, Projects, keystone::Keystone};
use photon_records::Machines;
use photon_runtime::{Authenticator, Token, TokenSource as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::{CATALOG_ENTRIES, Neutron};
use crate::{
    api::{Api, Peers},
    editor::{AddressCache, Editor},
    metadata::{NAMESPACE, ServiceStore, keys},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The Neutron API over temporary stores, without a node.
struct TestCloud {
    routes: Router,
    operator: Token,
    /// An editor of the default project.
    editor: Token,
    viewer: Token,
    /// An editor of another project.
    other_editor: Token,
    _dir: TempDir,
}

impl TestCloud {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let open = async |name: &str, namespace| {
            let store = EmbeddedStore::open(&dir.path().join(name), namespace, TIMEOUT).await;
            Arc::new(store.unwrap())
        };
        let projects_store = open("photon", photon_projects::NAMESPACE).await;
        let projects_editor = ProjectsEditor::new(projects_store.clone());
        let other_project = projects_editor.create_project("other").await.unwrap().id;
        let project = || DEFAULT_PROJECT.to_owned();
        let operator = projects_editor.create_token("ada", Grant::Admin).await.unwrap();
        let editor = projects_editor.create_token("eve", Grant::Editor { project: project() }).await.unwrap();
        let viewer = projects_editor.create_token("vic", Grant::Viewer { project: project() }).await.unwrap();
        let other_editor =
            projects_editor.create_token("max", Grant::Editor { project: other_project }).await.unwrap();
        let projects = Projects::over(projects_store);
        let tokens_loaded = async {
            while !matches!(projects.owner(&other_editor.sha256_hex()), Ok(Some(_))) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, tokens_loaded).await.unwrap();
        let store = ServiceStore::over(open("prismnet", NAMESPACE).await);
        let nodes = Machines::follow(&store, keys::NODES, Arc::new(|_: &str| false));
        let records = Editor::new(store.clone(), AddressCache::follow(&store));
        let api = Api {
            changed_projects: photon_records::ChangedProjects::default(),
            isolation: photon_runtime::feature_level::FeatureGate::open(),
            lan_networks: photon_runtime::feature_level::FeatureGate::open(),
            dns: photon_addresses::dns::Publisher::default(),
            tunnels: Arc::default(),
            editor: records,
            nodes,
            projects: projects.clone(),
            local_node: None,
            data_plane: None,
            peers: Peers::default(),
        };
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &CATALOG_ENTRIES);
        let routes = Neutron::new(&api, keystone).routes();
        Self { routes, operator, editor, viewer, other_editor, _dir: dir }
    }

    /// Sends a request and returns the status and the JSON body (or null). A relative path is below
    /// `/network/v2.0/`.
    async fn send(&self, token: &Token, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        self.send_if_match(token, method, path, (body, "*")).await
    }

    /// Like [`Self::send`], with an `If-Match` header.
    async fn send_if_match(
        &self,
        token: &Token,
        method: &str,
        path: &str,
        (body, condition): (Value, &str),
    ) -> (StatusCode, Value) {
        let base = if path.starts_with('/') { "" } else { "/network/v2.0/" };
        let request = Request::builder().method(method).uri(format!("{base}{path}"));
        let request = request.header("host", "cloud.example:9696").header("x-auth-token", token.expose());
        let request = request.header("if-match", condition).body(Body::from(body.to_string())).unwrap();
        let response = self.routes.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a request and asserts that it succeeds.
    async fn send_ok(&self, token: &Token, method: &str, path: &str, body: Value) -> Value {
        let (status, document) = self.send(token, method, path, body).await;
        assert!(status.is_success(), "{method} {path}: {status} {document}");
        document
    }

    async fn get(&self, path: &str) -> Value {
        self.send_ok(&self.editor, "GET", path, Value::Null).await
    }

    async fn put(&self, path: &str, body: Value) -> Value {
        self.send_ok(&self.editor, "PUT", path, body).await
    }

    /// Creates a resource and returns its attributes.
    async fn create_as(&self, token: &Token, path: &str, kind: &str, attributes: Value) -> Value {
        let created = self.send_ok(token, "POST", path, json!({ kind: attributes })).await;
        created[kind].clone()
    }

    /// Creates a resource as the default project's editor.
    async fn create(&self, path: &str, kind: &str, attributes: Value) -> Value {
        self.create_as(&self.editor, path, kind, attributes).await
    }

    /// Creates a network with one subnet.
    async fn network(&self, name: &str, cidr: &str) -> (Value, Value) {
        let network = self.create("networks", "network", json!({ "name": name })).await;
        let attributes = json!({ "network_id": id(&network), "ip_version": 4, "cidr": cidr });
        let subnet = self.create("subnets", "subnet", attributes).await;
        (network, subnet)
    }

    /// Creates an external network with one subnet.
    async fn external_network(&self) -> Value {
        let attributes = json!({ "name": "public", "router:external": true });
        let network = self.create_as(&self.operator, "networks", "network", attributes).await;
        let attributes = json!({ "network_id": id(&network), "ip_version": 4, "cidr": "198.51.100.0/24" });
        self.create_as(&self.operator, "subnets", "subnet", attributes).await;
        network
    }
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

fn ids(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(id).collect()
}
