//! Builds the OpenAPI document: the API's description, operations and schemas.

use std::collections::BTreeMap;

use prost_reflect::{FileDescriptor, Kind, MethodDescriptor, ServiceDescriptor};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::{
    Api,
    comments::{CallComment, Comments},
    schemas::{ERROR, Schema, Schemas, reference},
};

/// The conventions that apply to all calls, appended to the API's description.
const CONVENTIONS: &str = "Every call is a POST with a JSON object. A request may leave out fields that are 0, false or empty; a response \
                     includes them. Required fields must not be 0 or empty. As in protobuf's JSON, 64-bit numbers are strings \
                     and bytes are Base64.";

const GRPC_ONLY_NOTE: &str = "**gRPC only.** This call streams in both directions. As JSON, it returns 400.";
const CLIENT_STREAM_NOTE: &str =
    "The request is a stream: send one JSON object per line, as `application/x-ndjson`.";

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
    let streams = service.methods().filter(is_grpc_only);
    let streams: Vec<_> = streams.map(|method| format!("`{}`", method.name())).collect();
    if !streams.is_empty() {
        paragraphs.push(format!(
            "Available only through gRPC, because they stream in both directions: {}.",
            streams.join(", ")
        ));
    }
    with_description(json!({ "name": service.name() }), paragraphs.join("\n\n").trim())
}

fn is_grpc_only(call: &MethodDescriptor) -> bool {
    call.is_client_streaming() && call.is_server_streaming()
}

fn operation(call: &MethodDescriptor, schemas: &Schemas<'_>) -> Value {
    let CallComment { description, example } = schemas.comments.for_call(call);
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
    let mut operation = json!({
        "operationId": format!("{service}_{}", call.name()),
        "tags": [service],
        "requestBody": request_body(call, &example, schemas),
        "responses": { "200": success, "4XX": error, "5XX": error },
    });
    if is_grpc_only(call) {
        operation["x-grpc-only"] = true.into();
        return with_description(operation, format!("{GRPC_ONLY_NOTE}\n\n{description}").trim());
    }
    let note = if call.is_client_streaming() { CLIENT_STREAM_NOTE } else { "" };
    with_description(operation, format!("{description}\n\n{note}").trim())
}

fn request_body(call: &MethodDescriptor, example: &[Value], schemas: &Schemas<'_>) -> Value {
    let schema = schemas.for_kind(&Kind::Message(call.input()));
    let mut content = json!({ "application/json": { "schema": schema } });
    if let Some(message) = example.first() {
        content["application/json"]["example"] = message.clone();
    }
    if call.is_client_streaming() && !is_grpc_only(call) {
        let lines: Vec<_> = example.iter().map(Value::to_string).collect();
        content["application/x-ndjson"] = json!({ "schema": schema, "example": lines.join("\n") });
    }
    let mut body = json!({ "content": content });
    if !schemas.required_fields(&call.input()).is_empty() {
        body["required"] = true.into();
    }
    body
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
