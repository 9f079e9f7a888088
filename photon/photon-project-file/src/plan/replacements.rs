//! What a new instance or member keeps of the one that it replaces, and what an instance takes with it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Plan, Step, is_copied};
use crate::{
    json::Json as _,
    resource::{Id, Resource},
    state::Observed,
};

impl Plan<'_> {
    /// Returns the values that the file leaves out, and that an update would have kept.
    pub(super) fn carried_values(&self, step: &Step<'_>, deleted: &BTreeSet<&Id>) -> Value {
        let mut carried = json!({});
        let resource = step.resource;
        let Some(current) = step.current.filter(|_| ["instance", "member"].contains(&resource.id.kind))
        else {
            return carried;
        };
        let is_own = current.file == self.file.name;
        for field in resource.kind.fields.iter().filter(|field| resource.values.get(field.key).is_none()) {
            let value = &current.resource.values[field.key];
            // Without a network, a new instance would join the file's only one.
            let is_chosen = field.key == "network" || *value != current.default(field, resource);
            let depends_on_image =
                ["disk", "cdrom"].contains(&field.key) && current.row["defaults"][field.key].is_null();
            let is_known = !value.is_null() && field.content_type().is_none();
            if !is_known
                || !is_chosen
                || (is_own && !field.is_kept)
                || (depends_on_image && step.change("image").is_some())
            {
                continue;
            }
            let alone = Resource { values: json!({ field.key: value }), ..current.resource.clone() };
            let is_gone = |id: &Id| {
                let is_missing = is_copied(id)
                    && !self.state.resources.contains_key(id)
                    && !self.state.usable.contains(id);
                (deleted.contains(id) || is_missing) && !self.file.resources.contains_key(id)
            };
            if !alone.references().iter().any(|(_, id)| is_gone(id)) {
                carried[field.key] = value.clone();
            }
        }
        carried
    }

    /// Returns what ends with an instance, and neither is a part of it nor comes back from the file.
    pub(super) fn lost_with_instance(&self, instance: &Observed, deleted: &BTreeSet<&Id>) -> Vec<String> {
        let Observed { resource, row, .. } = instance;
        let mut losses = Vec::new();
        if let Some(successor) = self.file.resources.get(&resource.id) {
            losses.push("its ID and addresses".to_owned());
            let has_user_data = !resource.values["user-data"].text().is_empty();
            if has_user_data && instance.file != self.file.name && successor.values.get("user-data").is_none()
            {
                losses.push("its user data".to_owned());
            }
        }
        if row["backup_schedule"].is_object() {
            losses.push("its backup schedule".to_owned());
        }
        let is_unmanaged = |id: &Id| !deleted.contains(id) && !self.file.resources.contains_key(id);
        let ports: Vec<_> = row["interfaces"].items().iter().map(|nic| &nic["port_id"]).collect();
        for (id, other) in self.state.resources.iter().filter(|(id, _)| is_unmanaged(id)) {
            if !other.row["port_id"].is_string() || !ports.contains(&&other.row["port_id"]) {
                continue;
            }
            match id.kind {
                "member" => losses.push(format!("its place in pool {} as {}", id.parent, id.name)),
                "floating-ip" => losses.push(format!("the address of {id}")),
                _ => {}
            }
        }
        losses
    }
}
