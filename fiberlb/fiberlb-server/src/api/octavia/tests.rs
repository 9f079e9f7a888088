//! Requests as Octavia's clients send them, and their answers.

mod cookbook;
mod policies;
mod refusals;
mod secrets;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, to_bytes},
    http::{Request, StatusCode},
};
use metadata_store::EmbeddedStore;
use photon_projects::{DEFAULT_PROJECT, Editor as ProjectsEditor, Grant, Projects, keystone::Keystone};
use photon_registry::Verdicts;
use photon_runtime::{Authenticator, Token, TokenSource as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::{OFFERS, Octavia};
use crate::{
    api::Api,
    certificates::examples,
    editor::Editor,
    machines::Machines,
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Octavia's API over stores of its own, without a machine that balances load.
struct Site {
    routes: Router,
    operator: Token,
    /// Of the first project.
    editor: Token,
    viewer: Token,
    /// An editor of another project.
    stranger: Token,
    records: Editor,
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
        let store = ServiceStore::over(open("fiberlb", NAMESPACE).await);
        let machines = Machines::follow(&store, Verdicts::on(&[]));
        let records = Editor::new(store, Vec::new()).sealing_in(Arc::new(examples::vault()));
        let api = Api { editor: records.clone(), machines, projects: projects.clone() };
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &OFFERS);
        let routes = Octavia::new(&api, keystone).routes();
        Self { routes, operator, editor, viewer, stranger, records, _folder: folder }
    }

    /// Sends a request, below `/v2.0/lbaas` unless the path begins with a slash; returns the status, and the document or null.
    async fn ask(&self, token: &Token, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        self.ask_as(token.expose(), method, path, body).await
    }

    /// The same with what a login has returned.
    async fn ask_as(&self, login: &str, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        let base = if path.starts_with('/') { "" } else { "/load-balancer/v2.0/lbaas/" };
        let request = Request::builder().method(method).uri(format!("{base}{path}"));
        let request = request.header("host", "cloud.example:9876").header("x-auth-token", login);
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = self.routes.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a request as the editor, which has to succeed.
    async fn done(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, document) = self.ask(&self.editor, method, path, body).await;
        assert!(status.is_success(), "{method} {path}: {status} {document}");
        document
    }

    async fn get(&self, path: &str) -> Value {
        self.done("GET", path, Value::Null).await
    }

    /// Creates something as the editor; returns it.
    async fn create(&self, path: &str, kind: &str, wanted: Value) -> Value {
        let created = self.done("POST", path, json!({ kind: wanted })).await;
        created[kind].clone()
    }
}

/// The id of something.
fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}
