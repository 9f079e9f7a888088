//! JSON Schemas of protobuf messages (protobuf.dev, "ProtoJSON Format").
//!
//! Later versions may add fields to responses. Only messages that never appear in a response therefore forbid
//! additional properties, which the server rejects in requests.

use std::collections::BTreeMap;

use prost_reflect::{
    EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, OneofDescriptor,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    comments::Comments,
    document::{OrderedMap, with_description},
};
use crate::grpc::protocol::CODES;

/// The name of the error schema. It cannot collide with a message name.
pub(super) const ERROR: &str = "rpc.Error";

/// Generates the schemas of an API.
#[derive(Debug)]
pub(super) struct Schemas<'a> {
    /// The package prefix to strip from schema names.
    pub(super) package: &'a str,
    pub(super) comments: &'a Comments,
}

/// An entry of `components.schemas`.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Schema {
    Message(Message),
    Other(Value),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Message {
    r#type: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    description: String,
    properties: OrderedMap<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    required: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    additional_properties: Option<bool>,
}

/// Messages and enums by their full names.
type Kinds = BTreeMap<String, Kind>;

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Adds `kind` and all messages and enums that it references, recursively, to `kinds`.
fn collect_kinds(kind: Kind, kinds: &mut Kinds) {
    let name = match &kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(enumeration) => enumeration.full_name().to_owned(),
        _ => return,
    };
    if kinds.insert(name, kind.clone()).is_some() {
        return;
    }
    if let Kind::Message(message) = kind {
        message.fields().for_each(|field| collect_kinds(field.kind(), kinds));
    }
}

fn describe_oneof(oneof: &OneofDescriptor) -> String {
    let names: Vec<_> = oneof.fields().map(|field| format!("`{}`", field.name())).collect();
    format!("At most one of {}.", names.join(", "))
}

impl Schemas<'_> {
    /// Returns the schemas of all types that the calls use in requests and responses.
    pub(super) fn all(&self, calls: impl Iterator<Item = MethodDescriptor>) -> BTreeMap<String, Schema> {
        let mut request_kinds = Kinds::new();
        let mut response_kinds = Kinds::new();
        for call in calls {
            collect_kinds(Kind::Message(call.input()), &mut request_kinds);
            collect_kinds(Kind::Message(call.output()), &mut response_kinds);
        }
        let request_kinds = request_kinds
            .into_iter()
            .filter(|(name, _)| !response_kinds.contains_key(name))
            .collect::<Kinds>();
        let request_kinds = request_kinds.iter().map(|(name, kind)| (name, kind, true));
        let all = request_kinds.chain(response_kinds.iter().map(|(name, kind)| (name, kind, false)));
        let schemas = all.filter_map(|(name, kind, is_request_only)| {
            let schema = match kind {
                Kind::Message(message) if message.is_map_entry() => return None,
                Kind::Message(message) => Schema::Message(self.message_schema(message, is_request_only)),
                Kind::Enum(enumeration) => Schema::Other(self.enum_schema(enumeration)),
                _ => return None,
            };
            Some((self.strip_package(name).to_owned(), schema))
        });
        schemas.chain([(ERROR.to_owned(), Schema::Other(error_schema()))]).collect()
    }

    /// Returns an inline schema for a scalar, or a reference for a message or enum.
    pub(super) fn for_kind(&self, kind: &Kind) -> Value {
        match kind {
            Kind::Message(message) => reference(self.strip_package(message.full_name())),
            Kind::Enum(enumeration) => reference(self.strip_package(enumeration.full_name())),
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "format": "byte" }),
            Kind::Double | Kind::Float => json!({ "type": "number" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 | Kind::Fixed32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": "string", "format": "int64", "pattern": "^-?[0-9]{1,19}$" })
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$" })
            }
        }
    }

    /// Returns the names of the fields that a request must set.
    pub(super) fn required_fields(&self, message: &MessageDescriptor) -> Vec<String> {
        let required = message.fields().filter(|field| self.comments.is_required(field));
        required.map(|field| field.name().to_owned()).collect()
    }

    fn strip_package<'n>(&self, name: &'n str) -> &'n str {
        let rest = name.strip_prefix(self.package).and_then(|rest| rest.strip_prefix('.'));
        rest.unwrap_or(name)
    }

    fn field_schema(&self, field: &FieldDescriptor) -> Value {
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let value = self.for_kind(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": value })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.for_kind(&kind) }),
            kind => self.for_kind(&kind),
        };
        with_description(value, &self.comments.for_element(&field.parent_file(), field.path()))
    }

    fn message_schema(&self, message: &MessageDescriptor, is_request_only: bool) -> Message {
        let comment = self.comments.for_element(&message.parent_file(), message.path());
        let oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic());
        let paragraphs: Vec<_> =
            [comment].into_iter().chain(oneofs.map(|oneof| describe_oneof(&oneof))).collect();
        let fields = message.fields().map(|field| (field.name().to_owned(), self.field_schema(&field)));
        Message {
            r#type: "object",
            description: paragraphs.join("\n\n").trim().to_owned(),
            properties: OrderedMap(fields.collect()),
            required: self.required_fields(message),
            additional_properties: is_request_only.then_some(false),
        }
    }

    fn enum_schema(&self, enumeration: &EnumDescriptor) -> Value {
        let file = enumeration.parent_file();
        let mut value_list = String::new();
        let names: Vec<_> = enumeration.values().map(|value| value.name().to_owned()).collect();
        for value in enumeration.values() {
            let comment = self.comments.for_element(&file, value.path());
            if !comment.is_empty() {
                value_list += &format!("- `{}`: {comment}\n", value.name());
            }
        }
        let description = [self.comments.for_element(&file, enumeration.path()), value_list].join("\n\n");
        with_description(json!({ "type": "string", "enum": names }), description.trim())
    }
}

fn error_schema() -> Value {
    json!({
        "type": "object",
        "properties": {
            "code": {
                "type": "string",
                "description": "The gRPC status code, in lower case.",
                "enum": CODES[1..],
            },
            "message": {
                "type": "string",
                "description": "A human-readable explanation. Its wording can change.",
            },
            "details": {
                "type": "array",
                "description": "Machine-readable details, if any. Each has a protobuf `type`, its encoding \
                    in Base64 (`value`), and its fields as JSON (`debug`). `photon.advice.v1.ErrorDetail` has the \
                    path of an invalid `field`, the kind of a `missing` resource, a `reason` and a `fix`.",
                "items": {"type": "object"},
            },
        },
        "required": ["code", "message"],
    })
}
