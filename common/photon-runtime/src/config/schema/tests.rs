//! Tests schema generation for every kind of setting that the configurations use.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

use super::*;
use crate::{LogFormat, Secret, TlsVersion};

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    always: Section,
    maybe: Option<Section>,
    members: Vec<Member>,
    names: BTreeMap<String, u16>,
    secret: Secret,
}

#[derive(Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Section {
    format: LogFormat,
    dir: Option<PathBuf>,
    size: u64,
    version: TlsVersion,
}

impl Default for Section {
    fn default() -> Self {
        Self { format: LogFormat::Auto, dir: None, size: 7, version: TlsVersion::V1_2 }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Member {
    id: u32,
    zone: Option<String>,
}

#[test]
fn schema_matches_deserialized_keys_types_and_defaults() {
    let mut section = json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "format": { "enum": ["auto", "human", "json"], "default": "auto" },
            "dir": { "type": "string" },
            "size": { "type": "integer", "minimum": 0, "default": 7 },
            "version": { "type": ["number", "string"], "default": "1.2" },
        },
    });
    let actual = schema::<Config>();
    assert_eq!(actual["properties"]["maybe"], section);
    section["default"] = json!({});
    assert_eq!(actual["properties"]["always"], section);
    let member = json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "id": { "type": "integer", "minimum": 0, "maximum": u32::MAX },
            "zone": { "type": "string" },
        },
        "required": ["id"],
    });
    assert_eq!(actual["properties"]["members"], json!({ "type": "array", "items": member, "default": [] }));
    let port = json!({ "type": "integer", "minimum": 0, "maximum": 65_535 });
    let names = json!({ "type": "object", "additionalProperties": port, "default": {} });
    assert_eq!(actual["properties"]["names"], names);
    assert_eq!(actual["properties"]["secret"], json!({ "type": "string", "writeOnly": true }));
}
