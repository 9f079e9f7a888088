//! The document itself: what the API is about, its calls, and what they take and give.

use std::collections::BTreeMap;

use prost_reflect::{FileDescriptor, Kind, MethodDescriptor, ServiceDescriptor};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::{
    Api,
    comments::Comments,
    schemas::{ERROR, Schema, Schemas, reference},
};

/// What holds for all calls.
const CALLS: &str = "Every call is a POST with a JSON object. A request may leave out what is 0, false or empty; an answer \
                     has it. As in protobuf's JSON, 64-bit numbers are strings and bytes are Base64.";

#[derive(Debug, Serialize)]
struct Document {
    openapi: &'static str,
    info: Value,
    security: Value,
    tags: Vec<Value>,
    paths: Named<Value>,
    components: Components,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Components {
    schemas: BTreeMap<String, Schema>,
    responses: Value,
    security_schemes: Value,
}

/// An object whose fields stay in order, because people read it.
#[derive(Debug)]
pub(super) struct Named<T>(pub(super) Vec<(String, T)>);

impl<T: Serialize> Serialize for Named<T> {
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
            paths: Named(paths.collect()),
            components: Components {
                schemas: schemas.all(self.calls().map(|(_, call)| call)),
                responses: json!({ "Error": answer("The call failed.", "application/json", &reference(ERROR)) }),
                security_schemes: json!({
                    "token": { "type": "http", "scheme": "bearer" },
                    "certificate": { "type": "mutualTLS" },
                }),
            },
        };
        // Texts and numbers can always be written.
        serde_json::to_string_pretty(&document).unwrap_or_default() + "\n"
    }

    fn info(&self, package: &str, comments: &Comments) -> Value {
        let mut files: Vec<FileDescriptor> =
            self.services.iter().map(ServiceDescriptor::parent_file).collect();
        files.dedup();
        let files = files.iter().map(|file| comments.about_file(file)).filter(|words| !words.is_empty());
        let about = files.chain([CALLS.to_owned()]).collect::<Vec<_>>().join("\n\n");
        let (title, version) = package.rsplit_once('.').unwrap_or_default();
        json!({ "title": title, "version": version, "description": about })
    }
}

/// A service, as what its calls have in common.
fn tag(service: &ServiceDescriptor, comments: &Comments) -> Value {
    let mut words = vec![comments.about(&service.parent_file(), service.path())];
    let streams = service.methods().filter(MethodDescriptor::is_client_streaming);
    let streams: Vec<_> = streams.map(|method| format!("`{}`", method.name())).collect();
    if !streams.is_empty() {
        words.push(format!("By gRPC alone, because they take a stream of requests: {}.", streams.join(", ")));
    }
    described(json!({ "name": service.name() }), words.join("\n\n").trim())
}

fn operation(call: &MethodDescriptor, schemas: &Schemas<'_>) -> Value {
    let (taken, given) =
        (schemas.of(&Kind::Message(call.input())), schemas.of(&Kind::Message(call.output())));
    let answer = match call.is_server_streaming() {
        false => answer("The answer.", "application/json", &given),
        true => {
            let line =
                json!({ "type": "object", "properties": { "result": given, "error": reference(ERROR) } });
            let words = "A line for each answer. If the call fails after that, the last line has the error.";
            answer(words, "application/x-ndjson", &line)
        }
    };
    let (service, error) = (call.parent_service().name(), json!({ "$ref": "#/components/responses/Error" }));
    let operation = json!({
        "operationId": format!("{service}_{}", call.name()),
        "tags": [service],
        "requestBody": { "content": { "application/json": { "schema": taken } } },
        "responses": { "200": answer, "4XX": error, "5XX": error },
    });
    described(operation, &schemas.comments.about(&call.parent_file(), call.path()))
}

fn answer(words: &str, kind: &str, schema: &Value) -> Value {
    json!({ "description": words, "content": { kind: { "schema": schema } } })
}

/// Something with a description, if there is anything to say.
pub(super) fn described(mut value: Value, words: &str) -> Value {
    if let (Some(fields), false) = (value.as_object_mut(), words.is_empty()) {
        fields.insert("description".to_owned(), words.into());
    }
    value
}
