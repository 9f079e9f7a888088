//! Turns a step into API calls. A kind adjusts the standard call where its API differs.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use photon_records::declarations::v1::Declaration;
use prost_reflect::Kind as ProtoKind;
use serde_json::{Value, json};

use crate::{
    content::Data,
    field::{Effect, Field},
    json::Json as _,
    kinds::{
        self,
        compute::ROTATES,
        instance::interfaces::{EARLIER_PORTS, earlier_ports},
        storage::{instance_key, other_name},
    },
    plan::{Action, Plan, Step},
    resource::of_kind,
    template::Piece,
    wire::Service,
};

/// The `id` and `secret` of each access key that this run has created, by name.
pub(crate) type Secrets = BTreeMap<String, Value>;

/// Has no `Debug`, since a request may be secret.
pub(crate) struct Call {
    pub(crate) service: Service,
    pub(crate) method: String,
    /// Without the project and the resource's expected version.
    pub(crate) request: Value,
}

pub(crate) struct Job<'a> {
    pub(crate) plan: &'a Plan<'a>,
    pub(crate) step: &'a Step<'a>,
    pub(crate) secrets: &'a Secrets,
}

impl Job<'_> {
    pub(crate) fn name(&self) -> &str {
        &self.step.resource.id.name
    }

    pub(crate) fn parent(&self) -> &str {
        &self.step.resource.id.parent
    }

    /// Returns the current resource, or null for a creation.
    pub(crate) fn row(&self) -> &Value {
        let current = self.step.current.filter(|_| self.step.action != Action::Create);
        current.map_or(&Value::Null, |current| &current.row)
    }

    /// Returns the value that a key has after the step.
    pub(crate) fn value(&self, key: &str) -> Value {
        let resource = self.step.resource;
        let changed = self.step.change(key).map(|change| &change.new);
        let existing = changed.or_else(|| self.step.current?.resource.values.get(key));
        let existing = existing.filter(|_| self.step.action != Action::Create);
        let known = resource.values.get(key).or(existing).or_else(|| self.step.carried.get(key)).cloned();
        known.or_else(|| Some(resource.default(resource.kind.field(key)?))).unwrap_or_default()
    }

    /// Whether the step gives the key a value.
    pub(crate) fn sets(&self, key: &str) -> bool {
        match self.step.action {
            Action::Create => {
                self.step.resource.values.get(key).or_else(|| self.step.carried.get(key)).is_some()
            }
            _ => self.step.change(key).is_some(),
        }
    }

    pub(crate) fn calls(&self) -> Result<Vec<Call>> {
        if self.step.is_check { Ok(Vec::new()) } else { (self.step.resource.kind.calls)(self) }
    }

    pub(crate) fn call(&self, method: &str, request: Value) -> Call {
        Call { service: self.step.resource.kind.service, method: method.to_owned(), request }
    }

    /// Returns the fields of a request that name the resource and its parent.
    pub(crate) fn selectors(&self) -> Value {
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

    pub(crate) fn standard_call(&self) -> Result<Call> {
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
    pub(crate) fn unnamed_call(&self) -> Result<Call> {
        let mut call = self.standard_call()?;
        if self.step.action == Action::Create {
            call.request.put(self.step.resource.kind.spec, json!({ "name": null }));
        }
        Ok(call)
    }

    pub(crate) fn part_names(&self, kind: &'static str) -> Value {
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

    /// Returns the declaration that the resource has after a call of the step.
    pub(crate) fn declaration(&self, call: &Call) -> Declaration {
        let Step { action, resource, current, .. } = self.step;
        // An update leaves a resource to its owner, and a rebuild can still note what its disk has.
        let owner = current.filter(|_| *action == Action::Update && resource.id.kind == "instance");
        let file = owner.map_or(&self.plan.file.name, |current| &current.file);
        let mut declaration = Declaration::new(file, &self.declared_name());
        let notes = &mut declaration.notes;
        for (key, note) in self.row()["declared"]["notes"].entries() {
            notes.insert(key.to_owned(), note.text().to_owned());
        }
        let makes_disk = *action == Action::Create || call.method == "RebuildInstance";
        for field in resource.kind.fields.iter().filter(|field| field.is_noted) {
            if *action == Action::Create
                || (self.sets(field.key) && (makes_disk || field.effect != Effect::Rebuild))
            {
                notes.insert(field.key.to_owned(), self.value(field.key).to_string());
            }
        }
        match resource.id.kind {
            "instance" if makes_disk => self.note_boot_disk(notes),
            "ssh-key" => drop(notes.insert(ROTATES.to_owned(), true.to_string())),
            _ => {}
        }
        if resource.id.kind == "instance" && *action == Action::Update && self.sets("network") {
            notes.insert(EARLIER_PORTS.to_owned(), earlier_ports(self.row()).to_string());
        }
        declaration
    }

    /// Notes the IDs of the keys in new user data.
    fn note_boot_disk(&self, notes: &mut BTreeMap<String, String>) {
        if let Some(image) = self.step.resource.values.get("image") {
            notes.insert("image".to_owned(), image.to_string());
            notes.remove("outdated:image");
        }
        if !self.sets("user-data") {
            return;
        }
        notes.retain(|key, _| key != "outdated:user_data" && !key.starts_with("access-key."));
        for (_, id) in self.step.resource.references().iter().filter(|(_, id)| id.kind == "access-key") {
            notes.extend(self.secrets.get(&id.name).map(|key| (id.to_string(), key["id"].text().to_owned())));
        }
    }

    /// A key that is created before its predecessor is deleted needs another name.
    fn declared_name(&self) -> String {
        let Step { action, resource, current, .. } = self.step;
        let Some(current) = current.filter(|_| resource.id.kind == "access-key" && *action == Action::Create)
        else {
            return self.name().to_owned();
        };
        match self.plan.steps.iter().find(|step| step.resource.id == resource.id) {
            Some(first) if first.action == Action::Create => other_name(self.name(), &current.row),
            _ => self.name().to_owned(),
        }
    }
}

/// Returns the entry of [`Secrets`] for the responses of a step that creates a key.
pub(crate) fn credentials(responses: &[Value]) -> Value {
    responses
        .first()
        .map(|response| json!({ "id": response["key"]["id"], "secret": response["secret_key"] }))
        .unwrap_or_default()
}
