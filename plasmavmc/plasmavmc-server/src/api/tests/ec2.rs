//! EC2's API: who may do what, and how instances live there. The port is not opened; the requests are as clients sign them.

mod lifecycle;
mod rights;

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
    api::ec2::storage::{Storage, secret},
};

const HOST: &str = "127.0.0.1:8773";

/// A process that speaks it, and who gives its clients their keys.
struct Site {
    node: Node,
    routes: Router,
    _storage: Storage,
}

impl Site {
    async fn start() -> Self {
        let storage = Storage::start().await;
        let config = Ec2Config { storage_api: storage.api.clone(), ..Ec2Config::default() };
        let mut node = Node::speaking(Some(config)).await;
        let routes = node.ec2.take().unwrap().routes();
        Self { node, routes, _storage: storage }
    }

    async fn stop(self) {
        drop(self.routes);
        self.node.stop().await;
    }

    /// What a request is answered with whose client has this key and secret.
    async fn send(&self, (access_key, secret_key): (&str, &str), body: &str) -> (StatusCode, String) {
        let endpoint = Endpoint { region: "us-east-1".to_owned(), service: "ec2".to_owned() };
        let now = OffsetDateTime::now_utc();
        let signer = Signer { access_key, secret_key, session_token: None, endpoint: &endpoint, now };
        let headers = [("host", HOST.as_bytes())];
        let sent = lightningstor_sigv4::Request { method: "POST", path: "/", query: "", headers: &headers };
        let signed = signer.sign_headers(&sent, &Digest::of(body.as_bytes()).to_string()).unwrap();
        let request = http::Request::post("/").header("host", HOST);
        let request = signed.iter().fold(request, |request, (name, value)| request.header(*name, value));
        self.answer(request.body(Body::from(body.to_owned())).unwrap()).await
    }

    async fn answer(&self, request: http::Request<Body>) -> (StatusCode, String) {
        let (parts, body) = self.routes.clone().oneshot(request).await.unwrap().into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        (parts.status, String::from_utf8(body.to_vec()).unwrap())
    }

    /// What an action is answered with.
    async fn call(&self, access_key: &str, body: &str) -> String {
        let (status, answer) = self.send((access_key, &secret(access_key)), body).await;
        assert_eq!(status, StatusCode::OK, "{body}: {answer}");
        answer
    }

    /// By what code an action is refused.
    async fn refused(&self, access_key: &str, body: &str) -> String {
        let (status, answer) = self.send((access_key, &secret(access_key)), body).await;
        assert!(!status.is_success(), "{body}: {answer}");
        text(&answer, "Code")
    }
}

/// The text of the first element of a name.
fn text(document: &str, name: &str) -> String {
    all(document, name).into_iter().next().unwrap_or_default()
}

/// The texts of all elements of a name.
fn all(document: &str, name: &str) -> Vec<String> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let behind = document.split(&open).skip(1);
    behind.filter_map(|rest| Some(rest.split_once(&close)?.0.to_owned())).collect()
}
