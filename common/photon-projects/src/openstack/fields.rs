//! Parses the fields of a request body.

use std::marker::PhantomData;

use serde_json::{Map, Value};

use super::Dialect;

/// The fields of a JSON object in a request. Each getter removes its field and fails if the type is wrong.
/// [`Fields::end`] checks the remaining fields.
#[derive(Debug)]
pub struct Fields<D> {
    /// The API's name for the resource type.
    kind: &'static str,
    fields: Map<String, Value>,
    dialect: PhantomData<fn() -> D>,
}

impl<D: Dialect> Fields<D> {
    /// Parses a request body of the form `{"<kind>": {...}}`.
    ///
    /// # Errors
    /// If the body is not JSON or has no such object.
    pub fn read(kind: &'static str, body: &[u8]) -> Result<Self, D> {
        let mut body = parse_json::<D>(body)?;
        Self::new(kind, body.get_mut(kind).map(Value::take).unwrap_or_default())
    }

    /// Parses a request body that is the object itself, without a wrapper.
    ///
    /// # Errors
    /// If the body is not a JSON object.
    pub fn whole(kind: &'static str, body: &[u8]) -> Result<Self, D> {
        Self::new(kind, parse_json::<D>(body)?)
    }

    /// Wraps a JSON object of the resource type `kind`.
    ///
    /// # Errors
    /// If the value is not an object.
    pub fn new(kind: &'static str, object: Value) -> Result<Self, D> {
        match object {
            Value::Object(fields) => Ok(Self { kind, fields, dialect: PhantomData }),
            other => Err(D::refused(kind, &other.to_string(), "It must be an object.")),
        }
    }

    /// Takes a field's raw value.
    pub fn take(&mut self, name: &str) -> Option<Value> {
        self.fields.remove(name)
    }

    /// Sets or overwrites a field.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.fields.insert(name.to_owned(), value.into());
    }

    /// Takes a string field. Null is read as the empty string.
    ///
    /// # Errors
    /// If the value has another type.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, D> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(String::new())),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be a string.")),
        }
    }

    /// Takes a string field, treating an empty string as absent.
    pub fn non_empty_text(&mut self, name: &str) -> Result<Option<String>, D> {
        Ok(self.text(name)?.filter(|text| !text.is_empty()))
    }

    /// Takes a string field that must be present and non-empty.
    pub fn required_text(&mut self, name: &str) -> Result<String, D> {
        self.non_empty_text(name)?.ok_or_else(|| D::refused(name, "None", "Mandatory field missing."))
    }

    /// Checks that a field is present and not null, without taking it.
    pub fn ensure_present(&self, name: &str) -> Result<(), D> {
        match self.fields.get(name) {
            None | Some(Value::Null) => Err(D::refused(name, "None", "Mandatory field missing.")),
            Some(_) => Ok(()),
        }
    }

    /// Takes a boolean field. The strings `true` and `false` are also accepted.
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, D> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(flag)),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be true or false.")),
        }
    }

    /// Takes an integer field, which some clients send as a string. Null is read as `default`.
    pub fn number<T: TryFrom<i64>>(&mut self, name: &str, default: i64) -> Result<Option<T>, D> {
        let number = match self.take(name) {
            None => return Ok(None),
            Some(Value::Null) => Some(default),
            Some(Value::String(text)) => text.parse().ok(),
            Some(other) => other.as_i64(),
        };
        let number = number.and_then(|number| T::try_from(number).ok());
        number.map(Some).ok_or_else(|| D::refused(name, "", "It must be a non-negative number."))
    }

    /// Takes a list of objects of the resource type `kind`.
    pub fn list(&mut self, name: &str, kind: &'static str) -> Result<Vec<Self>, D> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::Array(objects)) => {
                objects.into_iter().map(|object| Self::new(kind, object)).collect()
            }
            Some(other) => Err(D::refused(name, &other.to_string(), "It must be a list.")),
        }
    }

    /// Takes a list of strings.
    pub fn texts(&mut self, name: &str) -> Result<Option<Vec<String>>, D> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(Vec::new())),
            Some(texts) => {
                let result = serde_json::from_value(texts);
                result.map(Some).map_err(|_error| D::refused(name, "", "It must be a list of strings."))
            }
        }
    }

    /// Takes the tags and the fields in `names`, which the service stores without interpreting them. Returns
    /// `None` if all are absent.
    pub fn notes(&mut self, names: &[&str]) -> Result<Option<D::Notes>, D> {
        let tags = self.texts("tags")?;
        let mut others = Vec::new();
        for &name in names {
            if let Some(value) = self.take(name) {
                others.push((name.to_owned(), to_note_text(value)));
            }
        }
        let has_notes = tags.is_some() || !others.is_empty();
        Ok(has_notes.then(|| D::notes(tags, others)))
    }

    /// Checks each remaining field with [`Dialect::unread`], which rejects unsupported values.
    pub fn end(self) -> Result<(), D> {
        let kind = self.kind;
        self.fields.iter().try_for_each(|(name, value)| D::unread(kind, name, value))
    }
}

fn parse_json<D: Dialect>(body: &[u8]) -> Result<Value, D> {
    serde_json::from_slice(body).map_err(|error| D::malformed(format!("Invalid JSON: {error}")))
}

/// Converts a value to its stored text. Null and `{}` become the empty string, which needs no note.
fn to_note_text(value: Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Object(fields) if fields.is_empty() => String::new(),
        other => other.to_string(),
    }
}
