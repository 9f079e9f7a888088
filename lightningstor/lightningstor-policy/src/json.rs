//! The JSON tree of a policy, with accessors for its elements. Duplicate keys are rejected: parsers disagree
//! on which one wins, and the ignored one might be a Deny.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};

use crate::error::{PolicyError, PolicyErrorKind, WithPath as _};

#[derive(Debug)]
pub(crate) enum Json {
    Text(String),
    /// A number or a boolean, as text. Conditions take both without quotes.
    Unquoted(String),
    List(Vec<Json>),
    Object(Object),
}

#[derive(Debug)]
pub(crate) struct Object(BTreeMap<String, Json>);

impl Json {
    pub(crate) fn text(&self) -> Result<&str, PolicyError> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(PolicyErrorKind::Type("text").into()),
        }
    }

    /// Whether any key or value contains `needle`, ignoring case. `needle` must be in lower case.
    pub(crate) fn contains_text(&self, needle: &str) -> bool {
        let contains = |text: &str| text.to_lowercase().contains(needle);
        match self {
            Self::Text(text) | Self::Unquoted(text) => contains(text),
            Self::List(items) => items.iter().any(|item| item.contains_text(needle)),
            Self::Object(object) => {
                object.entries().any(|(name, json)| contains(name) || json.contains_text(needle))
            }
        }
    }

    /// The value of a condition.
    pub(crate) fn value(&self) -> Result<&str, PolicyError> {
        match self {
            Self::Text(text) | Self::Unquoted(text) => Ok(text),
            _ => Err(PolicyErrorKind::Type("text, a number, a boolean, or a list of these").into()),
        }
    }

    pub(crate) fn object(&self) -> Result<&Object, PolicyError> {
        match self {
            Self::Object(object) => Ok(object),
            _ => Err(PolicyErrorKind::Type("an object").into()),
        }
    }

    /// Parses a single value or each item of a list, since policies allow either form.
    pub(crate) fn parse_each<'a, T>(
        &'a self,
        parse: impl Fn(&'a Self) -> Result<T, PolicyError>,
    ) -> Result<Vec<T>, PolicyError> {
        match self {
            Self::List(items) => {
                let parse = |(position, item)| parse(item).at(format_args!("[{position}]"));
                items.iter().enumerate().map(parse).collect()
            }
            single => Ok(vec![parse(single)?]),
        }
    }

    /// Like [`parse_each`](Self::parse_each), but rejects an empty list.
    pub(crate) fn parse_nonempty<'a, T>(
        &'a self,
        parse: impl Fn(&'a Self) -> Result<T, PolicyError>,
    ) -> Result<Vec<T>, PolicyError> {
        let values = self.parse_each(parse)?;
        if values.is_empty() { Err(PolicyErrorKind::Empty.into()) } else { Ok(values) }
    }
}

impl Object {
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.0.iter().map(|(name, json)| (name.as_str(), json))
    }

    pub(crate) fn deny_unknown_keys(&self, known: &'static [&'static str]) -> Result<&Self, PolicyError> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(PolicyErrorKind::Unknown { known }).at(name),
            None => Ok(self),
        }
    }

    pub(crate) fn required<'a, T>(
        &'a self,
        name: &str,
        parse: impl FnOnce(&'a Json) -> Result<T, PolicyError>,
    ) -> Result<T, PolicyError> {
        self.optional(name, parse)?.ok_or(PolicyErrorKind::Missing).at(name)
    }

    pub(crate) fn optional<'a, T>(
        &'a self,
        name: &str,
        parse: impl FnOnce(&'a Json) -> Result<T, PolicyError>,
    ) -> Result<Option<T>, PolicyError> {
        self.0.get(name).map(parse).transpose().at(name)
    }

    /// Parses exactly one of an element and its negation, such as `Action` and `NotAction`. `parse` receives
    /// true for the negation.
    pub(crate) fn required_negatable<'a, T>(
        &'a self,
        name: &'static str,
        negated_name: &str,
        parse: impl FnOnce(&'a Json, bool) -> Result<T, PolicyError>,
    ) -> Result<T, PolicyError> {
        match (self.0.contains_key(name), self.0.contains_key(negated_name)) {
            (true, true) => Err(PolicyErrorKind::Conflicting { other: name }).at(negated_name),
            (false, true) => self.required(negated_name, |json| parse(json, true)),
            (_, false) => self.required(name, |json| parse(json, false)),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("text, a number, a boolean, a list or an object")
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.to_owned()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Unquoted(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Unquoted(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Unquoted(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Unquoted(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Json::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some((name, json)) = access.next_entry::<String, Json>()? {
            if entries.contains_key(&name) {
                return Err(A::Error::custom(format_args!("{name:?} appears twice")));
            }
            entries.insert(name, json);
        }
        Ok(Json::Object(Object(entries)))
    }
}
