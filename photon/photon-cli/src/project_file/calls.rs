//! Turns a step into API calls. A kind adjusts the standard call where its API differs.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use photon_records::declarations::v1::Declaration;
use prost_reflect::Kind as ProtoKind;
use serde_json::{Value, json};

use super::{
    content::Data,
    field::Field,
    json::Json as _,
    kinds::{self, storage::instance_key},
    plan::{Action, Plan, Step},
    resource::of_kind,
    template::Piece,
    wire::Service,
};

/// The `id` and `secret` of each access key that this run has created, by name.
pub(super) type Secrets = BTreeMap<String, Value>;

/// Has no `Debug`, since a request may be secret.
pub(super) struct Call {
    pub(super) service: Service,
    pub(super) method: String,
    /// Without the project and the resource's expected version.
    pub(super) request: Value,
}

pub(super) struct Job<'a> {
    pub(super) plan: &'a Plan<'a>,
    pub(super) step: &'a Step<'a>,
    pub(super) secrets: &'a Secrets,
}

impl Job<'_> {
    pub(super) fn name(&self) -> &str {
        &self.step.resource.id.name
    }

    pub(super) fn parent(&self) -> &str {
        &self.step.resource.id.parent
    }

    /// Returns the current resource, or null for a creation.
    pub(super) fn row(&self) -> &Value {
        let current = self.step.current.filter(|_| self.step.action != Action::Create);
        current.map_or(&Value::Null, |current| &current.row)
    }

    /// Returns the value that a key has after the step.
    pub(super) fn value(&self, key: &str) -> Value {
        let resource = self.step.resource;
        let changed = self.step.change(key).map(|change| &change.new);
        let existing = changed.or_else(|| self.step.current?.resource.values.get(key));
        let existing = existing.filter(|_| self.step.action != Action::Create);
        let known = resource.values.get(key).or(existing).cloned();
        known.or_else(|| Some(resource.default(resource.kind.field(key)?))).unwrap_or_default()
    }

    /// Whether the step gives the key a value.
    pub(super) fn sets(&self, key: &str) -> bool {
        match self.step.action {
            Action::Create => self.step.resource.values.get(key).is_some(),
            _ => self.step.change(key).is_some(),
        }
    }

    pub(super) fn call(&self, method: &str, request: Value) -> Call {
        Call { service: self.step.resource.kind.service, method: method.to_owned(), request }
    }

    /// Returns the fields of a request that name the resource and its parent.
    pub(super) fn selectors(&self) -> Value {
        let kind = self.step.resource.kind;
        let mut request = json!({});
        if let Some(id) = self.row().get("id") {
            request[kind.selector] = id.clone();
        }
        if let Some(parent) = kinds::find(kind.parent) {
            request[parent.selector] =
                self.row().get("parent_id").cloned().unwrap_or_else(|| self.parent().into());
        }
        request
    }

    pub(super) fn standard_call(&self) -> Result<Call> {
        let kind = self.step.resource.kind;
        let mut request = self.selectors();
        let method = match self.step.action {
            Action::Delete => return Ok(self.call(&format!("Delete{}", kind.noun), request)),
            Action::Update => format!("Update{}", kind.noun),
            Action::Create => kind.create_method(),
        };
        let name = (self.step.action == Action::Create).then(|| self.name());
        request.put(kind.spec, json!({ "name": name }));
        for field in kind.fields.iter().filter(|field| !field.path.is_empty() && self.sends(field)) {
            request.put(&field.request_path(kind.spec), self.encode(field).context(field.key)?);
        }
        Ok(self.call(&method, request))
    }

    /// Like [`Self::standard_call`], for a kind whose spec does not take the name.
    pub(super) fn unnamed_call(&self) -> Result<Call> {
        let mut call = self.standard_call()?;
        if self.step.action == Action::Create {
            call.request.put(self.step.resource.kind.spec, json!({ "name": null }));
        }
        Ok(call)
    }

    pub(super) fn part_names(&self, kind: &'static str) -> Value {
        let parts = of_kind(&self.plan.file.resources, kind, self.name());
        parts.iter().map(|part| part.id.name.as_str()).collect()
    }

    fn sends(&self, field: &Field) -> bool {
        let is_included = match self.step.action {
            Action::Create => field.is_always_sent,
            _ => field.is_bundled && self.step.changes.iter().any(|change| change.field.is_bundled),
        };
        is_included || self.sets(field.key)
    }

    fn encode(&self, field: &Field) -> Result<Value> {
        let descriptor = field.descriptor(self.step.resource.kind);
        let takes_bytes = descriptor.is_some_and(|descriptor| descriptor.kind() == ProtoKind::Bytes);
        match self.step.resource.data.get(field.key) {
            Some(Data::Template(pieces)) => Ok(self.render(pieces)?.into()),
            Some(Data::Bytes(bytes)) if takes_bytes => Ok(bytes.as_slice().into()),
            Some(Data::Bytes(bytes)) => Ok(str::from_utf8(bytes)?.into()),
            _ if takes_bytes => Ok(Value::Null),
            _ => field.encode(&self.value(field.key)),
        }
    }

    fn render(&self, pieces: &[Piece]) -> Result<String> {
        let mut rendered = String::new();
        for piece in pieces {
            rendered += match piece {
                Piece::Text(text) => text.as_str(),
                Piece::Key { name, part } => {
                    let key = self.secrets.get(&instance_key(name, self.name()));
                    key.with_context(|| format!("the secret of access key {name} is unknown"))?[part].text()
                }
            };
        }
        Ok(rendered)
    }

    /// Returns the declaration that the resource has after the step.
    pub(super) fn declaration(&self) -> Declaration {
        let mut declaration = Declaration::new(&self.plan.file.name, self.name());
        let notes = &mut declaration.notes;
        for (key, note) in self.row()["declared"]["notes"].entries() {
            notes.insert(key.to_owned(), note.text().to_owned());
        }
        for field in self.step.resource.kind.fields.iter().filter(|field| field.is_noted) {
            if self.step.action == Action::Create || self.sets(field.key) {
                notes.insert(field.key.to_owned(), self.value(field.key).to_string());
            }
        }
        for (_, id) in self.step.resource.references().iter().filter(|(_, id)| id.kind == "access-key") {
            notes.extend(self.secrets.get(&id.name).map(|key| (id.to_string(), key["id"].text().to_owned())));
        }
        declaration
    }
}

/// Returns the entry of [`Secrets`] for the responses of a step that creates a key.
pub(super) fn credentials(responses: &[Value]) -> Value {
    responses
        .first()
        .map(|response| json!({ "id": response["key"]["id"], "secret": response["secret_key"] }))
        .unwrap_or_default()
}
