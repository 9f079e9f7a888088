//! Builds the OpenAPI document: the API's description, operations and schemas.

use std::collections::BTreeMap;

use prost_reflect::{FileDescriptor, Kind, MethodDescriptor, ServiceDescriptor};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::{
    Api,
    comments::Comments,
    schemas::{ERROR, Schema, Schemas, reference},
};

/// The conventions that apply to all calls, appended to the API's description.
const CONVENTIONS: &str = "Every call is a POST with a JSON object. A request may leave out fields that are 0, false or empty; a response \
                     includes them. As in protobuf's JSON, 64-bit numbers are strings and bytes are Base64.";

#[derive(Debug, Serialize)]
struct Document {
    openapi: &'static str,
    info: Value,
    security: Value,
    tags: Vec<Value>,
    paths: OrderedMap<Value>,
    components: Components,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Components {
    schemas: BTreeMap<String, Schema>,
    responses: Value,
    security_schemes: Value,
}

/// A JSON object that keeps its fields in insertion order, for readability.
#[derive(Debug)]
pub(super) struct OrderedMap<T>(pub(super) Vec<(String, T)>);

impl<T: Serialize> Serialize for OrderedMap<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl Api {
    /// The OpenAPI document.
    pub(super) fn document(&self) -> String {
        let comments = Comments::new(&self.pool);
        let package = self.services.first().map_or("", ServiceDescriptor::package_name);
        let schemas = Schemas { package, comments: &comments };
        let paths = self.calls().map(|(path, call)| (path, json!({ "post": operation(&call, &schemas) })));
        let document = Document {
            openapi: "3.1.0",
            info: self.info(package, &comments),
            security: json!([{ "token": [] }, { "certificate": [] }]),
            tags: self.services.iter().map(|service| tag(service, &comments)).collect(),
            paths: OrderedMap(paths.collect()),
            components: Components {
                schemas: schemas.all(self.calls().map(|(_, call)| call)),
                responses: json!({ "Error": response_object("The call failed.", "application/json", &reference(ERROR)) }),
                security_schemes: json!({
                    "token": { "type": "http", "scheme": "bearer" },
                    "certificate": { "type": "mutualTLS" },
                }),
            },
        };
        // Serializing strings and numbers cannot fail.
        serde_json::to_string_pretty(&document).unwrap_or_default() + "\n"
    }

    fn info(&self, package: &str, comments: &Comments) -> Value {
        let mut files: Vec<FileDescriptor> =
            self.services.iter().map(ServiceDescriptor::parent_file).collect();
        files.dedup();
        let file_comments =
            files.iter().map(|file| comments.for_file(file)).filter(|comment| !comment.is_empty());
        let description = file_comments.chain([CONVENTIONS.to_owned()]).collect::<Vec<_>>().join("\n\n");
        let (title, version) = package.rsplit_once('.').unwrap_or_default();
        json!({ "title": title, "version": version, "description": description })
    }
}

/// Builds the OpenAPI tag that groups a service's operations.
fn tag(service: &ServiceDescriptor, comments: &Comments) -> Value {
    let mut paragraphs = vec![comments.for_element(&service.parent_file(), service.path())];
    let streams = service.methods().filter(MethodDescriptor::is_client_streaming);
    let streams: Vec<_> = streams.map(|method| format!("`{}`", method.name())).collect();
    if !streams.is_empty() {
        paragraphs.push(format!(
            "Available only through gRPC, because they take a stream of requests: {}.",
            streams.join(", ")
        ));
    }
    with_description(json!({ "name": service.name() }), paragraphs.join("\n\n").trim())
}

fn operation(call: &MethodDescriptor, schemas: &Schemas<'_>) -> Value {
    let request_schema = schemas.for_kind(&Kind::Message(call.input()));
    let response_schema = schemas.for_kind(&Kind::Message(call.output()));
    let success = match call.is_server_streaming() {
        false => response_object("The response.", "application/json", &response_schema),
        true => {
            let line = json!({ "type": "object", "properties": { "result": response_schema, "error": reference(ERROR) } });
            let description =
                "One response per line. If the call fails midway, the last line contains the error.";
            response_object(description, "application/x-ndjson", &line)
        }
    };
    let service = call.parent_service().name();
    let error = json!({ "$ref": "#/components/responses/Error" });
    let operation = json!({
        "operationId": format!("{service}_{}", call.name()),
        "tags": [service],
        "requestBody": { "content": { "application/json": { "schema": request_schema } } },
        "responses": { "200": success, "4XX": error, "5XX": error },
    });
    with_description(operation, &schemas.comments.for_element(&call.parent_file(), call.path()))
}

fn response_object(description: &str, content_type: &str, schema: &Value) -> Value {
    json!({ "description": description, "content": { content_type: { "schema": schema } } })
}

/// Adds a `description` field to an object, unless the description is empty.
pub(super) fn with_description(mut value: Value, description: &str) -> Value {
    if let Some(fields) = value.as_object_mut()
        && !description.is_empty()
    {
        fields.insert("description".to_owned(), description.into());
    }
    value
}
