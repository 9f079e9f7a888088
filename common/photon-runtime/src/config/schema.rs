//! The configuration's JSON Schema (draft 2020-12), for editors and generators such as the NixOS modules.
//!
//! The schema is derived from the configuration's `Deserialize` implementation. For each key, the type is run
//! against a probing deserializer that records the requested type. The schema's keys and types therefore
//! always match those read from a file.

use std::cell::Cell;

use serde::{
    Deserializer, Serialize,
    de::{
        DeserializeOwned, Error as _, Expected, IntoDeserializer, Visitor,
        value::{Error, MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::{Map, Value, json};

use crate::secret;

const DRAFT: &str = "https://json-schema.org/draft/2020-12/schema";
/// A path segment that stands for any list element or any value of a map.
const ANY: &str = "*";

/// Returns the schema of a configuration type.
///
/// A section with the default `{}` is always present. A section without a default is present only if it is
/// configured, and its keys then take their defaults. Secrets are `writeOnly`.
pub(crate) fn schema<C: Serialize + DeserializeOwned>() -> Value {
    let config = ConfigType {
        probe: |probe| drop(C::deserialize(probe)),
        fill_defaults: |input| serde_json::to_value(input.deserialize::<C>().ok()?).ok(),
    };
    let mut schema = describe(config, &[], None);
    schema["$schema"] = DRAFT.into();
    schema
}

/// The operations that depend on the configuration's type.
#[derive(Clone, Copy)]
struct ConfigType {
    /// Deserializes from a probe, which fails as soon as it has recorded the expected type.
    probe: fn(Probe<'_>),
    /// Reads a configuration as `load` does, and serializes it with its defaults.
    fill_defaults: fn(&figment::value::Value) -> Option<Value>,
}

/// The type expected at a path.
#[derive(Clone, Copy, Default)]
enum Kind {
    /// Several types are accepted. In our configurations, this is a string that may be written as a number.
    #[default]
    Any,
    Boolean,
    /// An unsigned integer with this maximum, or `None` for a `u64`.
    Whole(Option<u32>),
    Integer,
    Number,
    Text,
    Secret,
    OneOf(&'static [&'static str]),
    List,
    /// A map with arbitrary keys.
    Table,
    /// A struct with these keys. The flag is true if all of them are optional.
    Section(&'static [&'static str], bool),
}

/// Returns the schema of the value at `path`, whose default is `default`.
fn describe(config: ConfigType, path: &[&'static str], default: Option<Value>) -> Value {
    let (kind, is_optional) = expected_kind(config, path);
    let element_schema = || describe(config, &[path, &[ANY]].concat(), None);
    let mut schema = match kind {
        Kind::Any => json!({ "type": ["number", "string"] }),
        Kind::Boolean => json!({ "type": "boolean" }),
        Kind::Whole(None) => json!({ "type": "integer", "minimum": 0 }),
        Kind::Whole(Some(maximum)) => json!({ "type": "integer", "minimum": 0, "maximum": maximum }),
        Kind::Integer => json!({ "type": "integer" }),
        Kind::Number => json!({ "type": "number" }),
        Kind::Text => json!({ "type": "string" }),
        Kind::Secret => return json!({ "type": "string", "writeOnly": true }),
        Kind::OneOf(variants) => json!({ "enum": variants }),
        Kind::List => json!({ "type": "array", "items": element_schema() }),
        Kind::Table => json!({ "type": "object", "additionalProperties": element_schema() }),
        Kind::Section(keys, true) => {
            let mut section = section(config, path, keys);
            if !is_optional && !path.is_empty() && !path.contains(&ANY) {
                section["default"] = json!({});
            }
            return section;
        }
        Kind::Section(keys, false) => {
            let mut section = section(config, path, keys);
            let is_required = |key: &&&'static str| !expected_kind(config, &[path, &[**key]].concat()).1;
            section["required"] = keys.iter().filter(is_required).copied().collect();
            return section;
        }
    };
    if let Some(default) = default.filter(|default| !default.is_null()) {
        schema["default"] = default;
    }
    schema
}

fn section(config: ConfigType, path: &[&'static str], keys: &[&'static str]) -> Value {
    let mut defaults = defaults(config, path);
    let mut properties = Map::new();
    for key in keys {
        let property = describe(config, &[path, &[*key]].concat(), defaults.remove(*key));
        properties.insert((*key).to_owned(), property);
    }
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

/// Returns the values that a section's keys take if the section is present but empty.
fn defaults(config: ConfigType, path: &[&'static str]) -> Map<String, Value> {
    let input = path.iter().rfold(json!({}), |inner, key| json!({ *key: inner }));
    let input = figment::value::Value::serialize(input).ok();
    let with_defaults = input.as_ref().and_then(config.fill_defaults);
    let section = with_defaults.and_then(|with_defaults| with_defaults.pointer(&pointer(path)).cloned());
    match section {
        Some(Value::Object(defaults)) => defaults,
        _ => Map::new(),
    }
}

fn pointer(path: &[&str]) -> String {
    path.iter().flat_map(|key| ["/", *key]).collect()
}

/// Returns the type expected at `path`, and whether the value is optional.
fn expected_kind(config: ConfigType, path: &[&'static str]) -> (Kind, bool) {
    let kind = Cell::default();
    let is_optional = Cell::default();
    (config.probe)(Probe { path, kind: &kind, is_optional: &is_optional });
    (kind.get(), is_optional.get())
}

/// A deserializer that descends along `path` and records the type requested at its end.
#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [&'static str],
    kind: &'a Cell<Kind>,
    is_optional: &'a Cell<bool>,
}

impl Probe<'_> {
    fn note<T>(self, kind: Kind) -> Result<T, Error> {
        self.kind.set(kind);
        Err(Error::custom("noted"))
    }
}

/// Implements the `Deserializer` methods that each map to one fixed [`Kind`].
macro_rules! plain {
    ($($method:ident: $kind:expr),+ $(,)?) => {
        $(fn $method<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
            self.note($kind)
        })+
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    plain! {
        deserialize_any: Kind::Any,
        deserialize_bool: Kind::Boolean,
        deserialize_u8: Kind::Whole(Some(u8::MAX.into())),
        deserialize_u16: Kind::Whole(Some(u16::MAX.into())),
        deserialize_u32: Kind::Whole(Some(u32::MAX)),
        deserialize_u64: Kind::Whole(None),
        deserialize_i8: Kind::Integer,
        deserialize_i16: Kind::Integer,
        deserialize_i32: Kind::Integer,
        deserialize_i64: Kind::Integer,
        deserialize_f32: Kind::Number,
        deserialize_f64: Kind::Number,
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let expected: &dyn Expected = &visitor;
        self.note(if expected.to_string() == secret::EXPECTED { Kind::Secret } else { Kind::Text })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(Kind::OneOf(variants))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.is_optional.set(self.path.is_empty());
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path.split_first() {
            Some((_, path)) => visitor.visit_seq(SeqDeserializer::new([Self { path, ..self }].into_iter())),
            None => self.note(Kind::List),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path.split_first() {
            Some((key, path)) => {
                visitor.visit_map(MapDeserializer::new(Some((*key, Self { path, ..self })).into_iter()))
            }
            None => self.note(Kind::Table),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.path.is_empty() {
            return self.deserialize_map(visitor);
        }
        let result = visitor.visit_map(MapDeserializer::new(None::<(&str, Self)>.into_iter()));
        self.kind.set(Kind::Section(keys, result.is_ok()));
        result
    }

    forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

impl IntoDeserializer<'_, Error> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests;
