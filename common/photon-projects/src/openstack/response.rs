//! JSON responses.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

/// Error messages are truncated because some of them echo client input.
const MESSAGE_CHARS_MAX: usize = 1_000;

/// A JSON response: its status code and body.
#[derive(Debug)]
pub struct Answer(pub StatusCode, pub Value);

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let Self(code, document) = self;
        (code, [(CONTENT_TYPE, "application/json")], document.to_string()).into_response()
    }
}

/// Changes a response's status to 201 Created.
pub fn created(Answer(_, document): Answer) -> Answer {
    Answer(StatusCode::CREATED, document)
}

/// Returns the discovery entry for one API version, whose base URL is `url`.
pub fn version_document(id: &str, status: &str, url: &str) -> Value {
    let links = json!([{ "rel": "self", "href": url }]);
    json!({ "id": id, "status": status, "updated": "2023-12-15T00:00:00Z", "links": links })
}

/// Truncates an error message to the maximum length sent to clients.
pub fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}
