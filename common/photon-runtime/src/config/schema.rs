//! The configuration's JSON Schema (draft 2020-12), for editors and generators such as the NixOS modules.
//!
//! Nothing of it is written down. The configuration's own type is asked: it reads a value that tells what was expected of
//! it, once for each place. So every key and kind is the one that is read from a file.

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
/// A step of a path to any element of a list, or to any value of a table without fixed keys.
const ANY: &str = "*";

/// The schema of a configuration. A section with the default `{}` is always there; one without a default is there only if it is
/// written down, and then its keys have their defaults. A secret is `writeOnly`.
pub(crate) fn schema<C: Serialize + DeserializeOwned>() -> Value {
    let config = ConfigType {
        probe: |probe| drop(C::deserialize(probe)),
        fill_defaults: |written| serde_json::to_value(written.deserialize::<C>().ok()?).ok(),
    };
    let mut schema = describe(config, &[], None);
    schema["$schema"] = DRAFT.into();
    schema
}

/// The operations that depend on the configuration's type.
#[derive(Clone, Copy)]
struct ConfigType {
    /// Deserializes from a probe, which fails as soon as it has noted what is expected.
    probe: fn(Probe<'_>),
    /// Reads a configuration as `load` does, and serializes it with its defaults.
    fill_defaults: fn(&figment::value::Value) -> Option<Value>,
}

/// What was expected at a place.
#[derive(Clone, Copy, Default)]
enum Kind {
    /// More than one kind. In our configurations, that is a text that may be written as a number.
    #[default]
    Any,
    Boolean,
    /// A number from 0 to this one, or to the largest that there is.
    Whole(Option<u32>),
    Integer,
    Number,
    Text,
    Secret,
    OneOf(&'static [&'static str]),
    List,
    /// With any keys.
    Table,
    /// With these keys. Whether all of them can be left out.
    Section(&'static [&'static str], bool),
}

/// Describes what is at `path`, which is `default` if it is left out.
fn describe(config: ConfigType, path: &[&'static str], default: Option<Value>) -> Value {
    let (kind, is_optional) = expected(config, path);
    let each = || describe(config, &[path, &[ANY]].concat(), None);
    let mut schema = match kind {
        Kind::Any => json!({ "type": ["number", "string"] }),
        Kind::Boolean => json!({ "type": "boolean" }),
        Kind::Whole(None) => json!({ "type": "integer", "minimum": 0 }),
        Kind::Whole(Some(most)) => json!({ "type": "integer", "minimum": 0, "maximum": most }),
        Kind::Integer => json!({ "type": "integer" }),
        Kind::Number => json!({ "type": "number" }),
        Kind::Text => json!({ "type": "string" }),
        Kind::Secret => return json!({ "type": "string", "writeOnly": true }),
        Kind::OneOf(words) => json!({ "enum": words }),
        Kind::List => json!({ "type": "array", "items": each() }),
        Kind::Table => json!({ "type": "object", "additionalProperties": each() }),
        Kind::Section(keys, true) => {
            let mut section = section(config, path, keys);
            if !is_optional && !path.is_empty() && !path.contains(&ANY) {
                section["default"] = json!({});
            }
            return section;
        }
        Kind::Section(keys, false) => {
            let mut section = section(config, path, keys);
            let is_needed = |key: &&&'static str| !expected(config, &[path, &[**key]].concat()).1;
            section["required"] = keys.iter().filter(is_needed).copied().collect();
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

/// What the keys of a section are if the section is there and empty.
fn defaults(config: ConfigType, path: &[&'static str]) -> Map<String, Value> {
    let written = path.iter().rfold(json!({}), |within, key| json!({ *key: within }));
    let written = figment::value::Value::serialize(written).ok();
    let read = written.as_ref().and_then(config.fill_defaults);
    let section = read.and_then(|read| read.pointer(&pointer(path)).cloned());
    match section {
        Some(Value::Object(defaults)) => defaults,
        _ => Map::new(),
    }
}

fn pointer(path: &[&str]) -> String {
    path.iter().flat_map(|key| ["/", *key]).collect()
}

/// What `C` expects at `path`, and whether there may be nothing.
fn expected(config: ConfigType, path: &[&'static str]) -> (Kind, bool) {
    let (kind, is_optional) = (Cell::default(), Cell::default());
    (config.probe)(Probe { path, kind: &kind, is_optional: &is_optional });
    (kind.get(), is_optional.get())
}

/// A value that has nothing but what `path` leads to, and that notes what is expected there.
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

/// Kinds that are known by the method alone.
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
        words: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(Kind::OneOf(words))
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
        let read = visitor.visit_map(MapDeserializer::new(None::<(&str, Self)>.into_iter()));
        self.kind.set(Kind::Section(keys, read.is_ok()));
        read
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
