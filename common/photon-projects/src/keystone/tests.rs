//! Requests as OpenStack's clients send them, and what comes of them.

use std::time::Duration;

use axum::{
    body::{Body, to_bytes},
    http::{Request, Response, StatusCode},
};
use metadata_store::EmbeddedStore;
use photon_runtime::{Token, TokenSource as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::*;
use crate::{Editor, Grant, NAMESPACE, Project};

const TIMEOUT: Duration = Duration::from_secs(60);
const OFFERS: [Offer; 2] = [
    Offer { kind: "load-balancer", path: "/load-balancer", version: None },
    Offer { kind: "network", path: "/network", version: Some("v2.0") },
];

/// Keystone over a store with a project, an operator, and an editor of the project.
struct Site {
    keystone: Keystone,
    shop: Project,
    operator: Token,
    editor: Token,
    _folder: TempDir,
}

impl Site {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let store = Arc::new(EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap());
        let records = Editor::new(store.clone());
        let shop = records.create_project("shop").await.unwrap();
        let operator = records.create_token("ada", Grant::Admin).await.unwrap();
        let grant = Grant::Editor { project: shop.id.clone() };
        let editor = records.create_token("eve", grant).await.unwrap();
        let projects = Projects::over(store);
        let known = async {
            while !matches!(projects.owner(&editor.sha256_hex()), Ok(Some(_))) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, known).await.unwrap();
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &OFFERS);
        Self { keystone, shop, operator, editor, _folder: folder }
    }

    async fn ask(&self, method: &str, path: &str, token: &str, body: &Value) -> Response<Body> {
        let request = Request::builder().method(method).uri(path).header("host", "cloud.example:9876");
        let request = request.header(TOKEN, token).header("x-subject-token", token);
        self.keystone.routes().oneshot(request.body(Body::from(body.to_string())).unwrap()).await.unwrap()
    }

    /// Logs in; returns the login, and what it is good for.
    async fn log_in(&self, identity: Value, project: Option<&str>) -> Result<(String, Value), StatusCode> {
        let scope = project.map(|name| json!({ "project": { "name": name, "domain": { "id": "default" } } }));
        let auth = json!({ "auth": { "identity": identity, "scope": scope } });
        let response = self.ask("POST", "/v3/auth/tokens", "", &auth).await;
        if response.status() != StatusCode::CREATED {
            return Err(response.status());
        }
        let login = response.headers()["x-subject-token"].to_str().unwrap().to_owned();
        Ok((login, document(response).await["token"].take()))
    }
}

async fn document(response: Response<Body>) -> Value {
    serde_json::from_slice(&to_bytes(response.into_body(), 1 << 20).await.unwrap()).unwrap()
}

fn password(token: &Token) -> Value {
    let user = json!({ "name": "anybody", "domain": { "id": "default" }, "password": token.expose() });
    json!({ "methods": ["password"], "password": { "user": user } })
}

fn headers(login: &str) -> HeaderMap {
    [(axum::http::HeaderName::from_static(TOKEN), login.parse().unwrap())].into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_a_password_and_the_secret_of_a_credential() {
    let site = Site::new().await;
    let secret = site.editor.expose();
    let credential = json!({ "methods": [], "application_credential": { "id": "x", "secret": secret } });
    for identity in [password(&site.editor), credential] {
        let (login, token) = site.log_in(identity, None).await.unwrap();
        assert_eq!((&token["user"]["name"], &token["project"]["name"]), (&json!("eve"), &json!("shop")));
        assert_eq!(token["catalog"][1]["type"], "load-balancer");
        let url = &token["catalog"][1]["endpoints"][0]["url"];
        assert_eq!(url, "http://cloud.example:9876/load-balancer", "clients find it where they are");
        let found = site.keystone.login(&headers(&login)).unwrap();
        assert_eq!(found.project.as_deref(), Some(site.shop.id.as_str()));
        let shown = site.ask("GET", "/v3/auth/tokens", &login, &Value::Null).await;
        assert_eq!(document(shown).await["token"]["project"], token["project"]);
    }
    let refused = site.log_in(password(&Token::generate()), None).await.unwrap_err();
    assert_eq!(refused, StatusCode::UNAUTHORIZED);
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_choose_a_project_and_members_have_theirs() {
    let site = Site::new().await;
    let (login, _) = site.log_in(password(&site.operator), Some("shop")).await.unwrap();
    assert_eq!(site.keystone.login(&headers(&login)).unwrap().project.as_ref(), Some(&site.shop.id));
    let (login, token) = site.log_in(password(&site.operator), None).await.unwrap();
    assert_eq!(site.keystone.login(&headers(&login)).unwrap().project, None);
    assert_eq!(token["project"]["id"], DEFAULT_PROJECT);
    for (token, project) in [(&site.editor, DEFAULT_PROJECT), (&site.operator, "nowhere")] {
        let refused = site.log_in(password(token), Some(project)).await.unwrap_err();
        assert_eq!(refused, StatusCode::UNAUTHORIZED, "{project}");
    }
    // Whoever changes a login gets nowhere by it.
    for (token, chosen) in [(&site.editor, DEFAULT_PROJECT), (&site.operator, "a/b")] {
        let login = format!("{}.{chosen}", token.expose());
        assert_eq!(site.keystone.login(&headers(&login)).unwrap_err().code(), StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_learn_where_to_log_in_and_nothing_else() {
    let site = Site::new().await;
    for (path, code) in [
        ("/", StatusCode::MULTIPLE_CHOICES),
        ("/v3", StatusCode::OK),
        ("/v3/", StatusCode::OK),
        ("/v3/auth/tokens", StatusCode::UNAUTHORIZED),
        ("/v3/auth/catalog", StatusCode::UNAUTHORIZED),
        ("/v3/auth/projects", StatusCode::UNAUTHORIZED),
        ("/v3/projects", StatusCode::UNAUTHORIZED),
        ("/v3/projects/shop", StatusCode::UNAUTHORIZED),
    ] {
        assert_eq!(site.ask("GET", path, "pct_x", &Value::Null).await.status(), code, "{path}");
    }
    let told = document(site.ask("GET", "/", "pct_x", &Value::Null).await).await;
    let versions = told["versions"]["values"].as_array().unwrap().iter();
    let urls: Vec<_> = versions.map(|version| version["links"][0]["href"].as_str().unwrap()).collect();
    assert_eq!(urls, ["http://cloud.example:9876/v3/", "http://cloud.example:9876/network/v2.0/"]);
    let found = site.ask("GET", "/v3/projects/shop", site.editor.expose(), &Value::Null).await;
    assert_eq!(document(found).await["project"]["id"], site.shop.id);
    let hidden = site.ask("GET", "/v3/projects/default", site.editor.expose(), &Value::Null).await;
    assert_eq!(hidden.status(), StatusCode::NOT_FOUND);
}

#[test]
fn dates_are_those_of_utc() {
    assert_eq!(date(1_580_515_199_999), "2020-01-31T23:59:59");
}
