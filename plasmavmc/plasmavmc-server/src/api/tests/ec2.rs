//! Tests of the EC2 API. Signed requests go straight to the router, without a listening port.

mod authorization;
mod lifecycle;

use axum::{
    Router,
    body::{Body, to_bytes},
    http::{self, StatusCode},
};
use lightningstor_sigv4::{Digest, Endpoint, Signer};
use time::OffsetDateTime;
use tower::ServiceExt as _;

use super::*;
use crate::{
    Ec2Config,
    api::ec2::fake_storage::{FakeStorage, secret},
};

const HOST: &str = "127.0.0.1:8773";

/// A server with the EC2 API, and a fake LightningSTOR for its access keys.
struct Ec2Fixture {
    server: TestServer,
    routes: Router,
    _storage: FakeStorage,
}

impl Ec2Fixture {
    async fn start() -> Self {
        let storage = FakeStorage::start().await;
        let config = Ec2Config { storage_api: storage.api.clone(), ..Ec2Config::default() };
        let mut server = TestServer::start_with_ec2(Some(config)).await;
        let routes = server.ec2.take().unwrap().routes();
        Self { server, routes, _storage: storage }
    }

    async fn stop(self) {
        drop(self.routes);
        self.server.stop().await;
    }

    /// Sends a request signed with the given access key and secret.
    async fn send(&self, (access_key, secret_key): (&str, &str), body: &str) -> (StatusCode, String) {
        let endpoint = Endpoint { region: "us-east-1".to_owned(), service: "ec2".to_owned() };
        let now = OffsetDateTime::now_utc();
        let signer = Signer { access_key, secret_key, session_token: None, endpoint: &endpoint, now };
        let headers = [("host", HOST.as_bytes())];
        let unsigned =
            lightningstor_sigv4::Request { method: "POST", path: "/", query: "", headers: &headers };
        let auth_headers = signer.sign_headers(&unsigned, &Digest::of(body.as_bytes()).to_string()).unwrap();
        let request = http::Request::post("/").header("host", HOST);
        let request =
            auth_headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        self.send_raw(request.body(Body::from(body.to_owned())).unwrap()).await
    }

    async fn send_raw(&self, request: http::Request<Body>) -> (StatusCode, String) {
        let (parts, body) = self.routes.clone().oneshot(request).await.unwrap().into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        (parts.status, String::from_utf8(body.to_vec()).unwrap())
    }

    /// Runs an action that must succeed, and returns the response body.
    async fn call(&self, access_key: &str, body: &str) -> String {
        let (status, response) = self.send((access_key, &secret(access_key)), body).await;
        assert_eq!(status, StatusCode::OK, "{body}: {response}");
        response
    }

    /// Runs an action that must fail, and returns the error code.
    async fn error_code(&self, access_key: &str, body: &str) -> String {
        let (status, response) = self.send((access_key, &secret(access_key)), body).await;
        assert!(!status.is_success(), "{body}: {response}");
        text(&response, "Code")
    }
}

/// Returns the text of the first element called `name`.
fn text(document: &str, name: &str) -> String {
    all_texts(document, name).into_iter().next().unwrap_or_default()
}

/// Returns the text of every element called `name`.
fn all_texts(document: &str, name: &str) -> Vec<String> {
    let open = format!("<{name}>");
    let close = format!("</{name}>");
    let after_open = document.split(&open).skip(1);
    after_open.filter_map(|rest| Some(rest.split_once(&close)?.0.to_owned())).collect()
}
