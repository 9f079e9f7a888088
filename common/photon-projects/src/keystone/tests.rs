//! Tests of the Keystone API with the requests that OpenStack clients send.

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
struct Fixture {
    keystone: Keystone,
    shop: Project,
    operator: Token,
    editor: Token,
    _dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store = Arc::new(EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap());
        let records = Editor::new(store.clone());
        let shop = records.create_project("shop").await.unwrap();
        let operator = records.create_token("ada", Grant::Admin).await.unwrap();
        let grant = Grant::Editor { project: shop.id.clone() };
        let editor = records.create_token("eve", grant).await.unwrap();
        let projects = Projects::over(store);
        let token_cached = async {
            while !matches!(projects.owner(&editor.sha256_hex()), Ok(Some(_))) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, token_cached).await.unwrap();
        let authenticator = Authenticator::default().with(Some(Arc::new(projects.clone())));
        let keystone = Keystone::new(authenticator, projects, &OFFERS);
        Self { keystone, shop, operator, editor, _dir: dir }
    }

    async fn send(&self, method: &str, path: &str, token: &str, body: &Value) -> Response<Body> {
        let request = Request::builder().method(method).uri(path).header("host", "cloud.example:9876");
        let request = request.header(AUTH_TOKEN_HEADER, token).header("x-subject-token", token);
        let request = request.body(Body::from(body.to_string())).unwrap();
        self.keystone.routes().oneshot(request).await.unwrap()
    }

    /// Logs in, and returns the login token and the response's `token` object.
    async fn log_in(&self, identity: Value, project: Option<&str>) -> Result<(String, Value), StatusCode> {
        let scope = project.map(|name| json!({ "project": { "name": name, "domain": { "id": "default" } } }));
        let auth = json!({ "auth": { "identity": identity, "scope": scope } });
        let response = self.send("POST", "/v3/auth/tokens", "", &auth).await;
        if response.status() != StatusCode::CREATED {
            return Err(response.status());
        }
        let login = response.headers()["x-subject-token"].to_str().unwrap().to_owned();
        Ok((login, json_body(response).await["token"].take()))
    }
}

async fn json_body(response: Response<Body>) -> Value {
    serde_json::from_slice(&to_bytes(response.into_body(), 1 << 20).await.unwrap()).unwrap()
}

fn password(token: &Token) -> Value {
    let user = json!({ "name": "anybody", "domain": { "id": "default" }, "password": token.expose() });
    json!({ "methods": ["password"], "password": { "user": user } })
}

fn headers(login: &str) -> HeaderMap {
    [(axum::http::HeaderName::from_static(AUTH_TOKEN_HEADER), login.parse().unwrap())].into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn token_works_as_password_and_application_credential() {
    let fixture = Fixture::new().await;
    let secret = fixture.editor.expose();
    let credential = json!({ "methods": [], "application_credential": { "id": "x", "secret": secret } });
    for identity in [password(&fixture.editor), credential] {
        let (login, token) = fixture.log_in(identity, None).await.unwrap();
        assert_eq!((&token["user"]["name"], &token["project"]["name"]), (&json!("eve"), &json!("shop")));
        assert_eq!(token["catalog"][1]["type"], "load-balancer");
        let url = &token["catalog"][1]["endpoints"][0]["url"];
        assert_eq!(url, "http://cloud.example:9876/load-balancer", "the URL uses the client's Host header");
        let caller = fixture.keystone.login(&headers(&login)).unwrap();
        assert_eq!(caller.project.as_deref(), Some(fixture.shop.id.as_str()));
        let response = fixture.send("GET", "/v3/auth/tokens", &login, &Value::Null).await;
        assert_eq!(json_body(response).await["token"]["project"], token["project"]);
    }
    let status = fixture.log_in(password(&Token::generate()), None).await.unwrap_err();
    assert_eq!(status, StatusCode::UNAUTHORIZED);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_can_choose_project_scope() {
    let fixture = Fixture::new().await;
    let (login, _) = fixture.log_in(password(&fixture.operator), Some("shop")).await.unwrap();
    assert_eq!(fixture.keystone.login(&headers(&login)).unwrap().project.as_ref(), Some(&fixture.shop.id));
    let (login, token) = fixture.log_in(password(&fixture.operator), None).await.unwrap();
    assert_eq!(fixture.keystone.login(&headers(&login)).unwrap().project, None);
    assert_eq!(token["project"]["id"], DEFAULT_PROJECT);
    for (token, project) in [(&fixture.editor, DEFAULT_PROJECT), (&fixture.operator, "nowhere")] {
        let status = fixture.log_in(password(token), Some(project)).await.unwrap_err();
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{project}");
    }
    // A login token with a tampered scope is rejected.
    for (token, scope) in [(&fixture.editor, DEFAULT_PROJECT), (&fixture.operator, "a/b")] {
        let login = format!("{}.{scope}", token.expose());
        assert_eq!(fixture.keystone.login(&headers(&login)).unwrap_err().code(), StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_version_discovery_is_public() {
    let fixture = Fixture::new().await;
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
        assert_eq!(fixture.send("GET", path, "pct_x", &Value::Null).await.status(), code, "{path}");
    }
    let discovery = json_body(fixture.send("GET", "/", "pct_x", &Value::Null).await).await;
    let versions = discovery["versions"]["values"].as_array().unwrap().iter();
    let urls: Vec<_> = versions.map(|version| version["links"][0]["href"].as_str().unwrap()).collect();
    assert_eq!(urls, ["http://cloud.example:9876/v3/", "http://cloud.example:9876/network/v2.0/"]);
    let visible = fixture.send("GET", "/v3/projects/shop", fixture.editor.expose(), &Value::Null).await;
    assert_eq!(json_body(visible).await["project"]["id"], fixture.shop.id);
    let hidden = fixture.send("GET", "/v3/projects/default", fixture.editor.expose(), &Value::Null).await;
    assert_eq!(hidden.status(), StatusCode::NOT_FOUND);
}

#[test]
fn dates_are_formatted_in_utc() {
    assert_eq!(date(1_580_515_199_999), "2020-01-31T23:59:59");
}
