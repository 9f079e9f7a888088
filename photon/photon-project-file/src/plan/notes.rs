//! Says what a plan leaves as it is, where a reader of the file would expect otherwise.

use std::collections::BTreeMap;

use super::{Action, Plan, Step};
use crate::{
    field::Effect,
    json::Json as _,
    kinds::{
        access,
        firewall::{DEFAULT_INGRESS, EGRESS},
    },
    print,
    resource::{Id, Resource},
    state::Observed,
};

/// How many of one resource's parts a note names.
const PARTS_MAX: usize = 10;
/// The rule that comes with a default network.
const SSH_FROM_HOSTS: &str = "tcp:22 from hosts";

impl Plan<'_> {
    pub(super) fn add_notes(&mut self) {
        let mut notes = self.foreign_parts();
        for resource in self.file.resources.values() {
            let Some(current) = self.state.resources.get(&resource.id) else { continue };
            let step = self.steps.iter().find(|step| step.resource.id == resource.id && !step.is_check);
            if step.is_none_or(|step| step.replacement.is_none()) {
                notes.extend(self.foreign_settings(resource, current));
                notes.extend(self.condition(resource, current, step));
            }
        }
        self.notes.append(&mut notes);
        for step in &mut self.steps {
            let notes = side_effects(step);
            step.notes.extend(notes);
        }
    }

    /// Describes the rules, members and records that others have added to the file's resources.
    fn foreign_parts(&self) -> Vec<String> {
        let mut parts: BTreeMap<Id, Vec<String>> = BTreeMap::new();
        for (id, observed) in &self.state.resources {
            let Some(parent) =
                observed.resource.parent().filter(|parent| self.file.resources.contains_key(parent))
            else {
                continue;
            };
            let is_given = id.kind == "rule"
                && id.parent == "default"
                && [&EGRESS[..], &DEFAULT_INGRESS, &[SSH_FROM_HOSTS]].concat().contains(&&*id.name);
            if observed.file != self.file.name
                && !is_given
                && id.kind != "object"
                && !self.file.resources.contains_key(id)
            {
                let owner = if observed.file.is_empty() {
                    String::new()
                } else {
                    format!(" (file {})", observed.file)
                };
                parts
                    .entry(parent)
                    .or_default()
                    .push(format!("{} \"{}\"{owner}", observed.resource.kind.key, id.name));
            }
        }
        let describe = |(parent, mut names): (Id, Vec<String>)| {
            let others = names.len().saturating_sub(PARTS_MAX);
            names.truncate(PARTS_MAX);
            names.extend((others > 0).then(|| format!("and {others} more")));
            format!("{parent} keeps what this file did not add: {}", names.join(", "))
        };
        parts.into_iter().map(describe).collect()
    }

    /// Describes a resource that the file describes and does not own.
    fn foreign_settings(&self, resource: &Resource, current: &Observed) -> Option<String> {
        let id = &resource.id;
        if current.file == self.file.name || resource.is_implied || current.is_setting() {
            return None;
        }
        if !current.file.is_empty() {
            return Some(format!(
                "{id} belongs to the file named {}, which may prune it; --adopt takes it over",
                current.file
            ));
        }
        let mut kept = Vec::new();
        for field in resource.kind.fields.iter().filter(|field| !field.is_kept && !field.is_hidden) {
            let value = &current.resource.values[field.key];
            let default = current.default(field, resource);
            if resource.values.get(field.key).is_none()
                && !value.is_null()
                && !default.is_null()
                && *value != default
            {
                kept.push(match field.content_type() {
                    Some(_) => field.key.to_owned(),
                    None => format!("{} = {}", field.key, print::value(value)),
                });
            }
        }
        let kept = kept.join(", ");
        (!kept.is_empty())
            .then(|| format!("this file did not create {id}, so it keeps {kept}; --adopt takes it over"))
    }

    /// Describes what is wrong with a resource that matches the file, or will after its step.
    fn condition(&self, resource: &Resource, current: &Observed, step: Option<&Step<'_>>) -> Vec<String> {
        let id = &resource.id;
        let row = &current.row;
        let mut notes = Vec::new();
        match id.kind {
            "certificate" if step.is_none() && access::is_pending(row) => {
                let failure = row["acme"]["failure"].as_str().filter(|failure| !failure.is_empty());
                notes.push(format!("{id} is pending: {}", failure.unwrap_or("the CA has not issued it yet")));
            }
            "access-key" if row["owner"]["state"] == "suspended" => {
                let user = row["owner"]["user"].text();
                notes.push(format!(
                    "{id} is suspended, because the access of {user} has ended; an admin keeps it working with: \
                     photon user hand-over {user} {}",
                    row["id"].text()
                ));
            }
            "instance" if !step.is_some_and(|step| step.has_effect(Effect::Rebuild)) => {
                notes.extend((row["is_rebuilding"] == true).then(|| format!("{id} is being rebuilt")));
                let image = Id::new("image", resource.values["image"].text());
                let is_replaced =
                    self.steps.iter().any(|step| step.resource.id == image && step.action == Action::Create);
                let is_newer =
                    self.state.resources.get(&image).is_some_and(|image| image.row["id"] != row["image_id"]);
                if (is_replaced || is_newer) && row["image_id"] != "" {
                    notes.push(format!("{id} keeps its disk from an earlier {image}; to deploy the new one, give it another name"));
                }
                for key in row["outdated_keys"]
                    .texts()
                    .into_iter()
                    .filter(|_| step.is_none_or(|step| step.change("key").is_none()))
                {
                    notes.push(format!(
                        "{id} has an earlier key named {key}; to update it: photon vm key attach {key} {}",
                        id.name
                    ));
                }
            }
            _ => {}
        }
        notes
    }
}

fn side_effects(step: &Step<'_>) -> Vec<String> {
    let mut notes = Vec::new();
    let id = &step.resource.id;
    if step.action == Action::Update
        && step.has_effect(Effect::Authorize)
        && !step.has_effect(Effect::Rebuild)
    {
        notes.push("this needs the guest's agent".to_owned());
        let mut removed = Vec::new();
        if let Some(change) = step.change("key") {
            let new = change.new.texts();
            removed.extend(
                change
                    .old
                    .texts()
                    .into_iter()
                    .filter(|key| !new.contains(key))
                    .map(|key| format!("key {key}")),
            );
            removed.extend((change.old == change.new).then(|| "the earlier key".to_owned()));
        }
        if step.change("no-key").is_some_and(|change| change.new == true) {
            removed.push("the key of `photon vm ssh`".to_owned());
        }
        notes.extend(removed.iter().map(|key| format!("{key} still works until the agent has removed it")));
    }
    if step.action == Action::Update && step.has_effect(Effect::Reconnect) {
        notes.push("its link is down for a moment, and it keeps its MAC address".to_owned());
    }
    if id.kind == "access-key" && step.action == Action::Delete && !id.name.contains('/') {
        notes.push("programs that use this key stop working".to_owned());
    }
    notes
}
