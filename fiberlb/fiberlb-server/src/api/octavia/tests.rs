//! Tests of the Octavia API, with requests as real clients send them.

mod cookbook;
mod errors;
mod policies;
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

use super::{CATALOG_ENTRIES, Octavia};
use crate::{
    api::Api,
    certificates::examples,
    editor::Editor,
    metadata::{NAMESPACE, ServiceStore},
    nodes::NodeCache,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The Octavia API over temporary stores, with no load balancer nodes.
struct TestApi {
    routes: Router,
    operator: Token,
    /// An editor of the default project.
    editor: Token,
    viewer: Token,
    /// An editor of another project.
    other_editor: Token,
    records: Editor,
    _dir: TempDir,
}

impl TestApi {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let open = async |name: &str, namespace| {
            let store = EmbeddedStore::open(&dir.path().join(name), namespace, TIMEOUT).await;
            Arc::new(store.unwrap())
        };
        let project_store = open("photon", photon_projects::NAMESPACE).await;
        let projects_editor = ProjectsEditor::new(project_store.clone());
        let other_project = projects_editor.create_project("other").await.unwrap().id;
        let project = || DEFAULT_PROJECT.to_owned();
        let operator = projects_editor.create_token("ada", Grant::Admin).await.unwrap();
        let editor = projects_editor.create_token("eve", Grant::Editor { project: project() }).await.unwrap();
        let viewer = projects_editor.create_token("vic", Grant::Viewer { project: project() }).await.unwrap();
        let other_editor =
            projects_editor.create_token("max", Grant::Editor { project: other_project }).await.unwrap();
        let projects = Projects::over(project_store);
        let tokens_loaded = async {
            while !matches!(projects.owner(&other_editor.sha256_hex()), Ok(Some(_))) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, tokens_loaded).await.unwrap();
        let store = ServiceStore::over(open("fiberlb", NAMESPACE).await);
        let nodes = NodeCache::start(&store, Verdicts::on(&[]));
        let records = Editor::new(store, Vec::new()).with_vault(Arc::new(examples::vault()));
        let api = Api { editor: records.clone(), nodes, projects: projects.clone() };
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &CATALOG_ENTRIES);
        let routes = Octavia::new(&api, keystone).routes();
        Self { routes, operator, editor, viewer, other_editor, records, _dir: dir }
    }

    /// Sends a request. A relative `path` is under `/v2.0/lbaas`. Returns the status and the JSON body, or
    /// null if there is no such body.
    async fn request(&self, token: &Token, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        self.request_with_token(token.expose(), method, path, body).await
    }

    /// Like [`Self::request`], with the token as a string, such as one from a Keystone login.
    async fn request_with_token(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: Value,
    ) -> (StatusCode, Value) {
        let base = if path.starts_with('/') { "" } else { "/load-balancer/v2.0/lbaas/" };
        let request = Request::builder().method(method).uri(format!("{base}{path}"));
        let request = request.header("host", "cloud.example:9876").header("x-auth-token", token);
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = self.routes.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a request as the editor and asserts that it succeeds.
    async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, document) = self.request(&self.editor, method, path, body).await;
        assert!(status.is_success(), "{method} {path}: {status} {document}");
        document
    }

    async fn get(&self, path: &str) -> Value {
        self.request_ok("GET", path, Value::Null).await
    }

    /// Creates a resource as the editor and returns it.
    async fn create(&self, path: &str, kind: &str, fields: Value) -> Value {
        let response = self.request_ok("POST", path, json!({ kind: fields })).await;
        response[kind].clone()
    }
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}
