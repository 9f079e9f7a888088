//! JSON as policies hold it, and how elements are taken out of it. No name may be there twice in an object: readers disagree about
//! which of the two counts, and the other one might be a Deny.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};

use crate::error::{At as _, Fault, PolicyError};

#[derive(Debug)]
pub(crate) enum Json {
    Text(String),
    /// A number or a boolean, as text. Conditions take both without quotes.
    Bare(String),
    List(Vec<Json>),
    Object(Object),
}

#[derive(Debug)]
pub(crate) struct Object(BTreeMap<String, Json>);

impl Json {
    pub(crate) fn text(&self) -> Result<&str, PolicyError> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(Fault::Type("text").into()),
        }
    }

    /// Whether any text in it, names too, has this part, which is in lower case.
    pub(crate) fn holds(&self, part: &str) -> bool {
        let has = |text: &str| text.to_lowercase().contains(part);
        match self {
            Self::Text(text) | Self::Bare(text) => has(text),
            Self::List(items) => items.iter().any(|item| item.holds(part)),
            Self::Object(object) => object.entries().any(|(name, json)| has(name) || json.holds(part)),
        }
    }

    /// The value of a condition.
    pub(crate) fn value(&self) -> Result<&str, PolicyError> {
        match self {
            Self::Text(text) | Self::Bare(text) => Ok(text),
            _ => Err(Fault::Type("text, a number, a boolean, or a list of these").into()),
        }
    }

    pub(crate) fn object(&self) -> Result<&Object, PolicyError> {
        match self {
            Self::Object(object) => Ok(object),
            _ => Err(Fault::Type("an object").into()),
        }
    }

    /// Reads a single value, or each of a list: policies may write either.
    pub(crate) fn each<'a, T>(
        &'a self,
        read: impl Fn(&'a Self) -> Result<T, PolicyError>,
    ) -> Result<Vec<T>, PolicyError> {
        match self {
            Self::List(items) => {
                let read = |(position, item)| read(item).at(format_args!("[{position}]"));
                items.iter().enumerate().map(read).collect()
            }
            single => Ok(vec![read(single)?]),
        }
    }

    /// As [`each`](Self::each), where there must be one.
    pub(crate) fn some<'a, T>(
        &'a self,
        read: impl Fn(&'a Self) -> Result<T, PolicyError>,
    ) -> Result<Vec<T>, PolicyError> {
        let values = self.each(read)?;
        if values.is_empty() { Err(Fault::Empty.into()) } else { Ok(values) }
    }
}

impl Object {
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.0.iter().map(|(name, json)| (name.as_str(), json))
    }

    /// Refuses all names but these.
    pub(crate) fn only(&self, known: &'static [&'static str]) -> Result<&Self, PolicyError> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(Fault::Unknown { known }).at(name),
            None => Ok(self),
        }
    }

    /// Reads an element that must be there.
    pub(crate) fn required<'a, T>(
        &'a self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, PolicyError>,
    ) -> Result<T, PolicyError> {
        self.optional(name, read)?.ok_or(Fault::Missing).at(name)
    }

    pub(crate) fn optional<'a, T>(
        &'a self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, PolicyError>,
    ) -> Result<Option<T>, PolicyError> {
        self.0.get(name).map(read).transpose().at(name)
    }

    /// Reads the one that is there of an element and its opposite, and tells `read` whether it is the opposite.
    pub(crate) fn either<'a, T>(
        &'a self,
        name: &'static str,
        opposite: &str,
        read: impl FnOnce(&'a Json, bool) -> Result<T, PolicyError>,
    ) -> Result<T, PolicyError> {
        match (self.0.contains_key(name), self.0.contains_key(opposite)) {
            (true, true) => Err(Fault::Both { other: name }).at(opposite),
            (false, true) => self.required(opposite, |json| read(json, true)),
            (_, false) => self.required(name, |json| read(json, false)),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Reader)
    }
}

struct Reader;

impl<'de> Visitor<'de> for Reader {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("text, a number, a boolean, a list or an object")
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.to_owned()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Bare(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Bare(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Bare(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Bare(value.to_string()))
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
