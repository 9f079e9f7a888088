//! The JSON Schema of project files, for editors. Types and descriptions come from the APIs' descriptors.

use serde_json::{Value, json};

use crate::{
    field::{Content, Field, Shape},
    json::Json as _,
    kinds::{self, Kind, balancing::SITE},
    takeover::RENAMED_FROM,
};

/// Returns the JSON Schema of project files.
pub fn schema() -> Value {
    let text = json!({ "type": "string" });
    let mut definitions = json!({
        "variable": { "type": "string", "pattern": "\\$\\{var\\." },
        "content": { "anyOf": [text, table(json!({ "env": text })), table(json!({ "text": text }))] },
    });
    for kind in kinds::ALL.into_iter().chain([&SITE]) {
        let mut properties = json!({});
        for (owner, field) in kind.keys() {
            let inherited = || definition(&format!("{}/properties/{}", owner.name, field.key));
            properties[field.key] = if owner.name == kind.name { property(kind, field) } else { inherited() };
        }
        for child in kind.children() {
            properties[child.key] = collection(child);
        }
        if kind.is_renamable() {
            properties[RENAMED_FROM] =
                json!({ "type": "string", "description": "The resource's earlier name." });
        }
        definitions[kind.name] = table(properties);
    }
    let mut properties = json!({
        "name": { "type": "string", "description": "The file's own name, which marks the resources that it creates." },
        RENAMED_FROM: { "type": "string", "description": "The file's earlier name, whose resources it takes over." },
        "var": { "type": "object", "additionalProperties": text, "description": "Defaults of variables." },
    });
    for kind in kinds::top_level() {
        properties[kind.name] = collection(kind);
    }
    let mut schema = table(properties);
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema.put(
        "",
        json!({ "title": "PhotonCloud project file", "required": ["name"], "definitions": definitions }),
    );
    schema
}

fn definition(name: &str) -> Value {
    json!({ "$ref": format!("#/definitions/{name}") })
}

fn table(properties: Value) -> Value {
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

fn one_or_many(item: &Value) -> Value {
    json!({ "anyOf": [item, { "type": "array", "items": item }] })
}

fn collection(kind: &Kind) -> Value {
    let mut entry = definition(kind.name);
    if !kind.main_key.is_empty() {
        entry = json!({ "anyOf": [entry, { "type": ["string", "array"] }] });
    }
    let types: &[&str] = if kind.is_part { &["object", "array", "string"] } else { &["object"] };
    json!({ "type": types, "additionalProperties": entry })
}

fn property(kind: &Kind, field: &Field) -> Value {
    let or_variable = |schema: Value| json!({ "anyOf": [schema, definition("variable")] });
    let choices = field.choices(kind);
    let word = match field.syntax {
        Some(_) => json!({ "type": ["string", "integer"] }),
        None if choices.is_empty() => json!({ "type": "string" }),
        None => or_variable(json!({ "enum": choices })),
    };
    let mut schema = match field.shape(kind) {
        Shape::Flag => or_variable(json!({ "type": "boolean" })),
        Shape::Number => or_variable(json!({ "type": "integer", "minimum": 0 })),
        Shape::Text => word,
        Shape::List => one_or_many(&word),
        Shape::Map => json!({ "type": "object", "additionalProperties": word }),
        Shape::Content(Content::Directory) => json!({ "type": "string" }),
        Shape::Content(Content::Secrets) => {
            json!({ "type": "object", "additionalProperties": definition("content") })
        }
        Shape::Content(_) => json!({ "allOf": [definition("content")] }),
        Shape::Rules(fields) => {
            one_or_many(&table(fields.iter().map(|field| (field.key, property(kind, field))).collect()))
        }
    };
    let mut description = comment(kind, field).unwrap_or_else(|| field.help.to_owned());
    if let Some(syntax) = field.syntax.filter(|syntax| !syntax.example.is_empty()) {
        description += &format!(" In this file, it is written like \"{}\".", syntax.example);
    }
    schema["description"] = description.replace("Name or ID", "Name").replace("Names or IDs", "Names").into();
    if !field.default.is_empty() {
        schema["default"] = field.default_value(kind);
    }
    schema
}

fn comment(kind: &Kind, field: &Field) -> Option<String> {
    let descriptor = field.descriptor(kind)?;
    let file = descriptor.parent_file();
    let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
    let location = locations.iter().find(|location| location.path == descriptor.path())?;
    Some(location.leading_comments().split_whitespace().collect::<Vec<_>>().join(" "))
}
