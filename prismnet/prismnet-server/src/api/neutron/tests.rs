//! Requests as Neutron's clients send them, and their answers.

mod flows;
mod refusals;
mod several;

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

use super::{Neutron, OFFERS};
use crate::{
    api::{Api, Peers},
    editor::{AddressCache, Editor},
    metadata::{NAMESPACE, ServiceStore, keys},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Neutron's API over stores of its own, without a machine.
struct Site {
    routes: Router,
    operator: Token,
    /// Of the first project.
    editor: Token,
    viewer: Token,
    /// An editor of another project.
    stranger: Token,
    _folder: TempDir,
}

impl Site {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let open = async |name: &str, namespace| {
            let store = EmbeddedStore::open(&folder.path().join(name), namespace, TIMEOUT).await;
            Arc::new(store.unwrap())
        };
        let people = open("photon", photon_projects::NAMESPACE).await;
        let known = ProjectsEditor::new(people.clone());
        let other = known.create_project("other").await.unwrap().id;
        let project = || DEFAULT_PROJECT.to_owned();
        let operator = known.create_token("ada", Grant::Admin).await.unwrap();
        let editor = known.create_token("eve", Grant::Editor { project: project() }).await.unwrap();
        let viewer = known.create_token("vic", Grant::Viewer { project: project() }).await.unwrap();
        let stranger = known.create_token("max", Grant::Editor { project: other }).await.unwrap();
        let projects = Projects::over(people);
        let known = async {
            while !matches!(projects.owner(&stranger.sha256_hex()), Ok(Some(_))) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, known).await.unwrap();
        let store = ServiceStore::over(open("prismnet", NAMESPACE).await);
        let machines = Machines::follow(&store, keys::MACHINES, Arc::new(|_: &str| false));
        let records = Editor::new(store.clone(), AddressCache::follow(&store));
        let api = Api {
            isolation: photon_runtime::feature_level::FeatureGate::open(),
            dns: photon_addresses::dns::Publisher::default(),
            tunnels: Arc::default(),
            editor: records,
            machines,
            projects: projects.clone(),
            machine: None,
            witness: None,
            peers: Peers::default(),
        };
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &OFFERS);
        let routes = Neutron::new(&api, keystone).routes();
        Self { routes, operator, editor, viewer, stranger, _folder: folder }
    }

    /// Sends a request, below `/v2.0` unless the path begins with a slash; returns the status, and the document or null.
    async fn ask(&self, token: &Token, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        self.ask_if(token, method, path, (body, "*")).await
    }

    /// The same with a condition.
    async fn ask_if(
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

    /// Sends a request, which has to succeed.
    async fn done(&self, token: &Token, method: &str, path: &str, body: Value) -> Value {
        let (status, document) = self.ask(token, method, path, body).await;
        assert!(status.is_success(), "{method} {path}: {status} {document}");
        document
    }

    async fn get(&self, path: &str) -> Value {
        self.done(&self.editor, "GET", path, Value::Null).await
    }

    async fn put(&self, path: &str, body: Value) -> Value {
        self.done(&self.editor, "PUT", path, body).await
    }

    /// Creates something; returns it.
    async fn create_by(&self, token: &Token, path: &str, kind: &str, wanted: Value) -> Value {
        let created = self.done(token, "POST", path, json!({ kind: wanted })).await;
        created[kind].clone()
    }

    /// The same as the editor.
    async fn create(&self, path: &str, kind: &str, wanted: Value) -> Value {
        self.create_by(&self.editor, path, kind, wanted).await
    }

    /// A network with one subnet.
    async fn network(&self, name: &str, cidr: &str) -> (Value, Value) {
        let network = self.create("networks", "network", json!({ "name": name })).await;
        let wanted = json!({ "network_id": id(&network), "ip_version": 4, "cidr": cidr });
        let subnet = self.create("subnets", "subnet", wanted).await;
        (network, subnet)
    }

    /// An external network with one subnet.
    async fn outside(&self) -> Value {
        let wanted = json!({ "name": "public", "router:external": true });
        let network = self.create_by(&self.operator, "networks", "network", wanted).await;
        let wanted = json!({ "network_id": id(&network), "ip_version": 4, "cidr": "198.51.100.0/24" });
        self.create_by(&self.operator, "subnets", "subnet", wanted).await;
        network
    }
}

/// The id of something.
fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

/// The ids in a list.
fn ids(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(id).collect()
}
