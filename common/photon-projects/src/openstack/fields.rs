//! Parses the fields of a request body.

use std::marker::PhantomData;

use serde_json::{Map, Value};

use super::Dialect;

/// The fields of an object in a request. Each is taken once, and [`Fields::end`] looks at what nobody has taken.
#[derive(Debug)]
pub struct Fields<D> {
    /// What the API calls the object.
    kind: &'static str,
    fields: Map<String, Value>,
    dialect: PhantomData<fn() -> D>,
}

impl<D: Dialect> Fields<D> {
    /// The object that is alone in a request's body, under the name of its kind.
    ///
    /// # Errors
    /// When it is not there.
    pub fn read(kind: &'static str, body: &[u8]) -> Result<Self, D> {
        let mut body = parsed::<D>(body)?;
        Self::new(kind, body.get_mut(kind).map(Value::take).unwrap_or_default())
    }

    /// The object that is a request's body.
    ///
    /// # Errors
    /// When it is none.
    pub fn whole(kind: &'static str, body: &[u8]) -> Result<Self, D> {
        Self::new(kind, parsed::<D>(body)?)
    }

    /// An object, which the API calls like this.
    ///
    /// # Errors
    /// When the value is none.
    pub fn new(kind: &'static str, object: Value) -> Result<Self, D> {
        match object {
            Value::Object(fields) => Ok(Self { kind, fields, dialect: PhantomData }),
            other => Err(D::refused(kind, &other.to_string(), "It must be an object.")),
        }
    }

    /// Whatever is in a field.
    pub fn take(&mut self, name: &str) -> Option<Value> {
        self.fields.remove(name)
    }

    /// Has a field say something else.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.fields.insert(name.to_owned(), value.into());
    }

    /// A text; null is an empty one.
    ///
    /// # Errors
    /// When it is something else, as for all that follow.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, D> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(String::new())),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be a string.")),
        }
    }

    /// A text that says something.
    pub fn said(&mut self, name: &str) -> Result<Option<String>, D> {
        Ok(self.text(name)?.filter(|text| !text.is_empty()))
    }

    /// The same where the API insists on it.
    pub fn needed(&mut self, name: &str) -> Result<String, D> {
        self.said(name)?.ok_or_else(|| D::refused(name, "None", "Mandatory field missing."))
    }

    /// Insists on a field without taking it.
    pub fn is_told(&self, name: &str) -> Result<(), D> {
        match self.fields.get(name) {
            None | Some(Value::Null) => Err(D::refused(name, "None", "Mandatory field missing.")),
            Some(_) => Ok(()),
        }
    }

    /// Yes or no, also in a text.
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, D> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(flag)),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be true or false.")),
        }
    }

    /// A number, also one in a text, as some clients send it; null is `usual`.
    pub fn number<T: TryFrom<i64>>(&mut self, name: &str, usual: i64) -> Result<Option<T>, D> {
        let number = match self.take(name) {
            None => return Ok(None),
            Some(Value::Null) => Some(usual),
            Some(Value::String(text)) => text.parse().ok(),
            Some(other) => other.as_i64(),
        };
        let number = number.and_then(|number| T::try_from(number).ok());
        number.map(Some).ok_or_else(|| D::refused(name, "", "It must be a non-negative number."))
    }

    /// Objects in a list.
    pub fn list(&mut self, name: &str, kind: &'static str) -> Result<Vec<Self>, D> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::Array(objects)) => {
                objects.into_iter().map(|object| Self::new(kind, object)).collect()
            }
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be a list.")),
        }
    }

    /// Texts in a list.
    pub fn texts(&mut self, name: &str) -> Result<Option<Vec<String>>, D> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(Vec::new())),
            Some(texts) => {
                let read = serde_json::from_value(texts);
                read.map(Some).map_err(|_error| D::refused(name, "", "It must be a list of strings."))
            }
        }
    }

    /// Tags, and fields that mean nothing here. `None` if the client has sent none of them.
    pub fn notes(&mut self, names: &[&str]) -> Result<Option<D::Notes>, D> {
        let tags = self.texts("tags")?;
        let mut others = Vec::new();
        for &name in names {
            if let Some(value) = self.take(name) {
                others.push((name.to_owned(), noted(value)));
            }
        }
        let are_there = tags.is_some() || !others.is_empty();
        Ok(are_there.then(|| D::notes(tags, others)))
    }

    /// Refuses what nobody has taken, unless it asks for nothing.
    pub fn end(self) -> Result<(), D> {
        let kind = self.kind;
        self.fields.iter().try_for_each(|(name, value)| D::unread(kind, name, value))
    }
}

fn parsed<D: Dialect>(body: &[u8]) -> Result<Value, D> {
    serde_json::from_slice(body).map_err(|error| D::malformed(format!("Invalid JSON: {error}")))
}

/// A value as its note has it; what is null or empty needs none.
fn noted(value: Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Object(fields) if fields.is_empty() => String::new(),
        other => other.to_string(),
    }
}
