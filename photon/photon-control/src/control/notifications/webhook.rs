//! Delivers a notification or a heartbeat as an HTTP request.

use std::sync::Arc;

use http::{Request, header, request::Builder};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use photon_runtime::https;
use ring::hmac;
use rustls::RootCertStore;

use super::{
    channel::{BoxError, Channel},
    ledger::Event,
};

pub(super) async fn send(channel: &Channel, event: &Event) -> Result<(), BoxError> {
    let mut document = serde_json::to_value(event)?;
    document["text"] = chat_text(event).into();
    let body = document.to_string();
    let mut request = Request::post(channel.uri()).header(header::CONTENT_TYPE, "application/json");
    if !channel.secret.is_empty() {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, channel.secret.as_bytes()), body.as_bytes());
        let hex: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        request = request.header("x-photon-signature", format!("sha256={hex}"));
    }
    call(channel, request, body).await
}

/// Calls a heartbeat. GET is the method that all monitors accept.
pub(super) async fn ping(channel: &Channel) -> Result<(), BoxError> {
    call(channel, Request::get(channel.uri()), String::new()).await
}

async fn call(channel: &Channel, request: Builder, body: String) -> Result<(), BoxError> {
    let request = request.header(header::USER_AGENT, concat!("PhotonCloud/", env!("CARGO_PKG_VERSION")));
    let client = Client::builder(TokioExecutor::new()).build(connector(channel)?);
    let status = https::send(&client, request.body(body)?)?.await?.status();
    if status.is_success() { Ok(()) } else { Err(format!("it answered {status}").into()) }
}

/// The field that chat services display. Users' names in it must not become links or mentions.
fn chat_text(event: &Event) -> String {
    let text = format!("{}\n{}", event.title(), event.message);
    format!("```\n{}\n```", text.replace('`', "'").replace('<', "‹").replace('>', "›"))
}

fn connector(channel: &Channel) -> Result<https::Connector, rustls::Error> {
    let certificates = channel.trusted();
    let uses_system_roots = certificates.is_empty() && channel.uri().scheme_str() == Some("https");
    let mut roots = if uses_system_roots { https::system_roots() } else { RootCertStore::empty() };
    roots.add_parsable_certificates(certificates);
    Ok(https::connector(https::client_config(Arc::new(roots))?, None))
}
