//! Answers in JSON.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

/// Most of an error that is told. Some have what a client has sent in them.
const CHARS_MAX: usize = 1_000;

/// An answer in JSON.
#[derive(Debug)]
pub struct Answer(pub StatusCode, pub Value);

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let Self(code, document) = self;
        (code, [(CONTENT_TYPE, "application/json")], document.to_string()).into_response()
    }
}

/// The same answer for something that was just created.
pub fn created(Answer(_, document): Answer) -> Answer {
    Answer(StatusCode::CREATED, document)
}

/// One version of an API, which begins at this URL.
pub fn of_version(id: &str, status: &str, url: &str) -> Value {
    let links = json!([{ "rel": "self", "href": url }]);
    json!({ "id": id, "status": status, "updated": "2023-12-15T00:00:00Z", "links": links })
}

/// As much of an error as is told.
pub fn shortened(words: &str) -> String {
    words.chars().take(CHARS_MAX).collect()
}
