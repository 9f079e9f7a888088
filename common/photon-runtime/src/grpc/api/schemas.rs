//! JSON Schemas of protobuf messages (protobuf.dev, "ProtoJSON Format").
//!
//! Later versions have more fields. So only what is never in an answer may have no others: a server refuses them.

use std::collections::BTreeMap;

use prost_reflect::{
    EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, OneofDescriptor,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    comments::Comments,
    document::{Named, described},
};
use crate::grpc::form::CODES;

/// The name of the schema of errors, which no message can have.
pub(super) const ERROR: &str = "rpc.Error";

/// Writes the schemas of an API.
#[derive(Debug)]
pub(super) struct Schemas<'a> {
    /// What names in it do not begin with.
    pub(super) package: &'a str,
    pub(super) comments: &'a Comments,
}

/// What something with a name is.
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
    properties: Named<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    additional_properties: Option<bool>,
}

/// Messages and enums by their full names.
type Kinds = BTreeMap<String, Kind>;

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Finds what a value is made of, and what that is made of.
fn reach(kind: Kind, found: &mut Kinds) {
    let name = match &kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        _ => return,
    };
    if found.insert(name, kind.clone()).is_some() {
        return;
    }
    if let Kind::Message(message) = kind {
        message.fields().for_each(|field| reach(field.kind(), found));
    }
}

/// That no two fields of a oneof may be there.
fn choice(oneof: &OneofDescriptor) -> String {
    let names: Vec<_> = oneof.fields().map(|field| format!("`{}`", field.name())).collect();
    format!("At most one of {}.", names.join(", "))
}

impl Schemas<'_> {
    /// All that the calls take and give.
    pub(super) fn all(&self, calls: impl Iterator<Item = MethodDescriptor>) -> BTreeMap<String, Schema> {
        let (mut taken, mut given) = (Kinds::new(), Kinds::new());
        for call in calls {
            reach(Kind::Message(call.input()), &mut taken);
            reach(Kind::Message(call.output()), &mut given);
        }
        let taken = taken.into_iter().filter(|(name, _)| !given.contains_key(name)).collect::<Kinds>();
        let taken = taken.iter().map(|(name, kind)| (name, kind, true));
        let all = taken.chain(given.iter().map(|(name, kind)| (name, kind, false)));
        let schemas = all.filter_map(|(name, kind, is_taken_alone)| {
            let schema = match kind {
                Kind::Message(message) if message.is_map_entry() => return None,
                Kind::Message(message) => Schema::Message(self.message(message, is_taken_alone)),
                Kind::Enum(values) => Schema::Other(self.values(values)),
                _ => return None,
            };
            Some((self.short(name).to_owned(), schema))
        });
        schemas.chain([(ERROR.to_owned(), Schema::Other(error()))]).collect()
    }

    /// The schema of a value, which is a reference if it has a name.
    pub(super) fn of(&self, kind: &Kind) -> Value {
        match kind {
            Kind::Message(message) => reference(self.short(message.full_name())),
            Kind::Enum(values) => reference(self.short(values.full_name())),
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

    /// A name within the API.
    fn short<'n>(&self, name: &'n str) -> &'n str {
        let rest = name.strip_prefix(self.package).and_then(|rest| rest.strip_prefix('.'));
        rest.unwrap_or(name)
    }

    fn field(&self, field: &FieldDescriptor) -> Value {
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let value = self.of(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": value })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.of(&kind) }),
            kind => self.of(&kind),
        };
        described(value, &self.comments.about(&field.parent_file(), field.path()))
    }

    fn message(&self, message: &MessageDescriptor, is_taken_alone: bool) -> Message {
        let about = self.comments.about(&message.parent_file(), message.path());
        let oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic());
        let words: Vec<_> = [about].into_iter().chain(oneofs.map(|oneof| choice(&oneof))).collect();
        let fields = message.fields().map(|field| (field.name().to_owned(), self.field(&field)));
        Message {
            r#type: "object",
            description: words.join("\n\n").trim().to_owned(),
            properties: Named(fields.collect()),
            additional_properties: is_taken_alone.then_some(false),
        }
    }

    fn values(&self, values: &EnumDescriptor) -> Value {
        let (file, mut words) = (values.parent_file(), String::new());
        let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
        for value in values.values() {
            let about = self.comments.about(&file, value.path());
            if !about.is_empty() {
                words += &format!("- `{}`: {about}\n", value.name());
            }
        }
        let words = [self.comments.about(&file, values.path()), words].join("\n\n");
        described(json!({ "type": "string", "enum": names }), words.trim())
    }
}

fn error() -> Value {
    json!({
        "type": "object",
        "properties": { "code": { "type": "string", "enum": CODES[1..] }, "message": { "type": "string" } },
        "required": ["code", "message"],
    })
}
