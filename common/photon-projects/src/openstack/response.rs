//! JSON responses.

use axum::{
    Router,
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::map_request,
    response::{IntoResponse, Response},
};
use photon_runtime::audit;
use serde_json::{Value, json};

/// Error messages are truncated because some of them echo client input.
const MESSAGE_CHARS_MAX: usize = 1_000;
const AUDITED_RESOURCES_MAX: usize = 8;

/// A JSON response: its status code and body.
#[derive(Debug)]
pub struct Answer(pub StatusCode, pub Value);

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let Self(code, document) = self;
        audit_resources(&document);
        (code, [(CONTENT_TYPE, "application/json")], document.to_string()).into_response()
    }
}

/// Names the resources of a response, such as `{"port": {…}}` or `{"ports": […]}`, in the request's audit entry.
fn audit_resources(document: &Value) {
    let call = audit::current();
    for (key, value) in document.as_object().into_iter().flatten() {
        if let Some(reference) = value.as_str().filter(|_| key.ends_with("_ref")) {
            call.add_resource("id", reference.rsplit('/').next().unwrap_or_default());
        }
        let resources = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        for resource in resources.iter().take(AUDITED_RESOURCES_MAX) {
            for field in ["name", "id"] {
                call.add_resource(field, resource[field].as_str().unwrap_or_default());
            }
            if let Some(project) = resource["project_id"].as_str() {
                call.set_project(project);
            }
        }
    }
}

/// Wraps an API's routes so that their audit entries name the API.
pub fn audited_as(api: &'static str, routes: Router) -> Router {
    routes.layer(map_request(move |request: Request| async move {
        audit::current().set_api(api);
        request
    }))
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
