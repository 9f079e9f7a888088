//! A key of the file, and its relation to a field of an API.
//!
//! Values are held as the file writes them, in one canonical spelling, so equal settings compare equal.

use anyhow::{Result, ensure};
use prost_reflect::{FieldDescriptor, Kind as ProtoKind};
use serde_json::{Value, json};

use crate::{
    json::{Json as _, segments},
    kinds::Kind,
    resource::suggestion,
    syntax::Syntax,
    wire,
};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Flag,
    Number,
    Text,
    List,
    Map,
    Content(Content),
    /// A list of tables with these keys.
    Rules(&'static [Field]),
}

/// Data from a file, the environment or the project file itself. A plan never shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The value is the text, which an export includes.
    Public,
    /// The value is a digest, as for the variants below.
    Secret,
    UserData,
    Passwords,
    Object,
    /// Too large for memory, so only its path or URL is kept.
    Image,
    /// A file with the directory that it is in.
    Directory,
    /// A table of texts.
    Secrets,
}

/// What a change of the value does to an existing resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Update,
    Restart,
    /// An instance gets another first port.
    Reconnect,
    /// An instance's agent changes the guest's SSH keys.
    Authorize,
    /// An instance gets a new boot disk.
    Rebuild,
    Replace,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    pub(crate) key: &'static str,
    /// The path in the kind's spec or, after a dot, in its create request. Empty: the kind's code sends the value.
    pub(crate) path: &'static str,
    /// The path in the API's resource. Empty: the value is the row's `extra`, else in the notes, else unknown.
    pub(crate) read: &'static str,
    /// Default: the type of the API's field.
    shape: Option<Shape>,
    /// Default: the comment of the API's field.
    pub(crate) help: &'static str,
    pub(crate) syntax: Option<&'static Syntax>,
    pub(crate) default: &'static str,
    /// The kind of resource that the value names.
    pub(crate) target: &'static str,
    pub(crate) effect: Effect,
    /// Leaving the key out keeps the current value.
    pub(crate) is_kept: bool,
    /// Stored in the declaration's notes. If the API returns the value too, only a noted one is exported.
    pub(crate) is_noted: bool,
    /// An update sends all bundled fields of a kind, or none.
    pub(crate) is_bundled: bool,
    /// The default is the command's, and the server has another.
    pub(crate) is_always_sent: bool,
    /// A change of another resource may change the value.
    pub(crate) is_following: bool,
    pub(crate) is_ordered: bool,
    /// Not a key of the file.
    pub(crate) is_hidden: bool,
}

pub(crate) const fn field(key: &'static str, path: &'static str) -> Field {
    Field {
        key,
        path,
        read: path,
        shape: None,
        help: "",
        syntax: None,
        default: "",
        target: "",
        effect: Effect::Update,
        is_kept: false,
        is_noted: false,
        is_bundled: false,
        is_always_sent: false,
        is_following: false,
        is_ordered: false,
        is_hidden: false,
    }
}

/// A key that is not one field of the kind's create request.
pub(crate) const fn extra(key: &'static str, shape: Shape, help: &'static str) -> Field {
    Field { shape: Some(shape), help, ..field(key, "") }
}

impl Field {
    pub(crate) const fn read(self, read: &'static str) -> Self {
        Self { read, ..self }
    }

    pub(crate) const fn content(self, content: Content) -> Self {
        Self { shape: Some(Shape::Content(content)), ..self }
    }

    pub(crate) const fn syntax(self, syntax: &'static Syntax) -> Self {
        Self { syntax: Some(syntax), ..self }
    }

    pub(crate) const fn or(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    /// The value names a resource of the kind `target`, whose ID is at `read`.
    pub(crate) const fn names(self, target: &'static str, read: &'static str) -> Self {
        Self { target, read, ..self }
    }

    pub(crate) const fn fixed(self) -> Self {
        Self { effect: Effect::Replace, ..self }
    }

    pub(crate) const fn restarts(self) -> Self {
        Self { effect: Effect::Restart, ..self }
    }

    pub(crate) const fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    pub(crate) const fn kept(self) -> Self {
        Self { is_kept: true, ..self }
    }

    /// The API does not return the value.
    pub(crate) const fn noted(self) -> Self {
        Self { is_noted: true, read: "", ..self }
    }

    /// The cloud chooses a value unless the file does.
    pub(crate) const fn assigned(self) -> Self {
        Self { is_noted: true, is_kept: true, ..self }
    }

    pub(crate) const fn bundled(self) -> Self {
        Self { is_bundled: true, ..self }
    }

    pub(crate) const fn always_sent(self) -> Self {
        Self { is_always_sent: true, ..self }
    }

    pub(crate) const fn following(self) -> Self {
        Self { is_following: true, ..self }
    }

    pub(crate) const fn ordered(self) -> Self {
        Self { is_ordered: true, ..self }
    }

    pub(crate) const fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }

    pub(crate) fn content_type(&self) -> Option<Content> {
        match self.shape {
            Some(Shape::Content(content)) => Some(content),
            _ => None,
        }
    }

    pub(crate) fn request_path(&self, spec: &str) -> String {
        if self.path.starts_with('.') { self.path.to_owned() } else { format!("{spec}.{}", self.path) }
    }

    pub(crate) fn descriptor(&self, kind: &Kind) -> Option<FieldDescriptor> {
        let mut message = kind.create_request().filter(|_| !self.path.is_empty());
        let mut descriptor = None;
        for name in segments(&self.request_path(kind.spec)) {
            let found = message?.get_field_by_name(name)?;
            message = found.kind().as_message().cloned();
            descriptor = Some(found);
        }
        descriptor
    }

    pub(crate) fn shape(&self, kind: &Kind) -> Shape {
        if let Some(shape) = self.shape {
            return shape;
        }
        let Some(outer) = self.descriptor(kind) else { return Shape::Text };
        let descriptor = outer.kind().as_message().and_then(wire::wrapped).unwrap_or(outer);
        match descriptor.kind() {
            _ if descriptor.is_map() => Shape::Map,
            _ if descriptor.is_list() => Shape::List,
            ProtoKind::Bool => Shape::Flag,
            ProtoKind::Uint32 | ProtoKind::Uint64 if self.syntax.is_none() => Shape::Number,
            _ => Shape::Text,
        }
    }

    /// Returns the accepted words, or nothing if the API's field is no enum.
    pub(crate) fn choices(&self, kind: &Kind) -> Vec<String> {
        let words = self.descriptor(kind).and_then(|descriptor| descriptor.kind().as_enum().map(wire::words));
        words.into_iter().flatten().map(|(word, _)| word).filter(|word| !word.is_empty()).collect()
    }

    pub(crate) fn default_value(&self, kind: &Kind) -> Value {
        match self.shape(kind) {
            Shape::Flag => (self.default == "true").into(),
            Shape::Number => self.default.parse::<u64>().unwrap_or_default().into(),
            Shape::Text | Shape::Content(_) => self.default.into(),
            Shape::List | Shape::Rules(_) => self.default.split_terminator(',').collect(),
            Shape::Map => json!({}),
        }
    }

    /// Returns the canonical spelling of a text, or of one entry of a list.
    pub(crate) fn canonical(&self, kind: &Kind, text: &str) -> Result<String> {
        if let Some(syntax) = self.syntax {
            return Ok((syntax.format)(&(syntax.parse)(text)?));
        }
        let choices = self.choices(kind);
        if choices.is_empty() {
            return Ok(text.to_owned());
        }
        let word = text.to_ascii_lowercase();
        let known: Vec<&str> = choices.iter().map(String::as_str).collect();
        ensure!(choices.contains(&word), "there is no choice {text:?}{}", suggestion(&word, &known));
        Ok(word)
    }

    pub(crate) fn list(&self, mut entries: Vec<String>) -> Value {
        if !self.is_ordered {
            entries.sort();
            entries.dedup();
        }
        entries.into()
    }

    /// Converts a value of the file to one of the API.
    pub(crate) fn encode(&self, value: &Value) -> Result<Value> {
        match (self.syntax, value) {
            (Some(syntax), Value::Array(items)) => {
                items.iter().map(|item| (syntax.parse)(item.text())).collect()
            }
            (Some(syntax), Value::String(text)) if !text.is_empty() => (syntax.parse)(text),
            _ => Ok(value.clone()),
        }
    }

    /// The inverse of [`Self::encode`]. `name` resolves an ID.
    pub(crate) fn decode(&self, value: &Value, name: &dyn Fn(&Value) -> String) -> Value {
        let text = |value: &Value| match self.syntax {
            Some(syntax) => (syntax.format)(value),
            None if self.target.is_empty() => value.text().to_owned(),
            None => name(value),
        };
        match value {
            Value::Array(items) => self.list(items.iter().map(text).collect()),
            _ if self.syntax.is_some() || value.is_string() => text(value).into(),
            _ => value.clone(),
        }
    }
}
