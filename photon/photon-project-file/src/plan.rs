//! Compares a file with a project, and orders the steps between them. There is no I/O.
//!
//! - Only resources that the file created are deleted, unless the file describes their replacement.
//! - Of a resource that the file did not create, only the keys that the file sets are compared.
//! - An unknown value is never a difference.
//! - The plan for the state after any step leads to the same end.

mod interruptions;
mod notes;
mod replacements;
pub(crate) mod selection;
mod turns;

use std::collections::{BTreeMap, BTreeSet};

use photon_client::failure::Misuse;
use photon_records::declarations::digest;
use photon_records::declarations::v1::Interruption;
use serde_json::{Value, json};
use tonic::Status;

use crate::{
    field::{Effect, Field},
    json::Json as _,
    kinds::instance,
    references,
    resource::{Id, ProjectFile, Resource},
    state::{Observed, State},
    takeover::{self, RENAMED_FROM},
};

/// What a plan may do besides creating and updating.
#[derive(Debug, Default)]
pub struct Options {
    /// Delete what the file owns and no longer has.
    pub prunes: bool,
    /// Make the existing resources that the file describes its own.
    pub adopts: bool,
    /// The only resources to change, with what they need. Empty: all.
    pub only: Vec<String>,
    /// Deploy applications even if only the tags of their images may have moved.
    pub pulls: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    Update,
    Delete,
}

impl Action {
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) field: &'static Field,
    pub(crate) old: Value,
    pub(crate) new: Value,
    pub(crate) effect: Effect,
}

pub(crate) struct Step<'a> {
    pub(crate) action: Action,
    /// The file's resource or, for a deletion, the cloud's.
    pub(crate) resource: &'a Resource,
    pub(crate) current: Option<&'a Observed>,
    pub(crate) changes: Vec<Change>,
    /// Why the resource is replaced. A replacement is a deletion and a creation.
    pub(crate) replacement: Option<String>,
    /// What the step destroys. The user must then name the resource.
    pub(crate) loss: Option<String>,
    /// The values that a replacement keeps, although the file does not state them.
    pub(crate) carried: Value,
    /// The step's instance is drained first.
    pub(crate) drains: bool,
    /// The step changes nothing. It waits for its instance's health checks, and ends the drain.
    pub(crate) is_check: bool,
    /// The load balancers that cannot serve, for a while or for good.
    pub(crate) interrupts: BTreeSet<String>,
    /// The services' answers. They depend on health checks, so they are not part of the plan's ID.
    pub(crate) interruptions: Vec<Interruption>,
    pub(crate) notes: Vec<String>,
}

impl<'a> Step<'a> {
    fn new(action: Action, resource: &'a Resource, current: Option<&'a Observed>) -> Self {
        Self {
            action,
            resource,
            current,
            changes: Vec::new(),
            replacement: None,
            loss: None,
            carried: json!({}),
            drains: false,
            is_check: false,
            interrupts: BTreeSet::new(),
            interruptions: Vec::new(),
            notes: Vec::new(),
        }
    }

    pub(crate) fn verb(&self) -> &'static str {
        match (self.action, self.resource.id.kind) {
            _ if self.is_check => "check",
            (_, "app") => "deploy",
            (Action::Create, "attachment") => "attach",
            (Action::Delete, "attachment") => "detach",
            (action, _) => action.verb(),
        }
    }

    /// Returns the name of the instance that the step's resource is, or serves.
    pub(crate) fn instance(&self) -> Option<String> {
        let Resource { id, values, .. } = self.resource;
        match id.kind {
            "instance" | "app" => Some(id.name.clone()),
            "attachment" => Some(id.parent.clone()),
            "access-key" => id.name.split('/').nth(1).map(str::to_owned),
            "floating-ip" if self.action != Action::Delete => values["port"].as_str().map(str::to_owned),
            "member" => {
                let mut references = self.resource.references().into_iter();
                references.find_map(|(_, id)| (id.kind == "instance").then_some(id.name))
            }
            _ => None,
        }
    }

    /// Whether the step takes an existing instance out of service.
    pub(crate) fn disrupts(&self) -> bool {
        let stops = self.change("off").is_some_and(|change| change.new == true);
        let interrupts =
            [Effect::Restart, Effect::Reconnect, Effect::Rebuild].map(|effect| self.has_effect(effect));
        self.resource.id.kind == "instance"
            && (self.action == Action::Delete
                || (self.action == Action::Update && (stops || interrupts.contains(&true))))
    }

    pub(crate) fn has_effect(&self, effect: Effect) -> bool {
        self.changes.iter().any(|change| change.effect == effect)
    }

    pub(crate) fn change(&self, key: &str) -> Option<&Change> {
        self.changes.iter().find(|change| change.field.key == key)
    }

    fn replace(&mut self, reason: String) {
        if self.action == Action::Update {
            self.action = Action::Create;
            self.replacement = Some(reason);
        }
    }

    /// Sends an unchanged value again, because an earlier step disturbs it.
    fn repeat(&mut self, key: &str, effect: Effect) {
        let (Some(field), Some(current)) = (self.resource.kind.field(key), self.current) else { return };
        if self.change(key).is_none() {
            let value = &current.resource.values[key];
            self.changes.push(Change { field, old: value.clone(), new: value.clone(), effect });
        }
    }
}

pub(crate) struct Plan<'a> {
    pub(crate) file: &'a ProjectFile,
    pub(crate) state: &'a State,
    pub(crate) steps: Vec<Step<'a>>,
    /// What the file created and no longer has, unless it is pruned.
    pub(crate) leftovers: Vec<&'a Id>,
    /// The resources that get another owner or name before the steps.
    pub(crate) takeovers: Vec<&'a Observed>,
    /// What the plan leaves as it is, but a reader would not expect.
    pub(crate) notes: Vec<String>,
    pub(crate) pulls: bool,
}

type Steps<'a> = BTreeMap<&'a Id, Step<'a>>;

impl<'a> Plan<'a> {
    pub(crate) fn new(file: &'a ProjectFile, state: &'a State, options: &Options) -> Result<Self, Misuse> {
        let takeovers = takeover::pending(state);
        let mut plan = Self {
            file,
            state,
            steps: Vec::new(),
            leftovers: Vec::new(),
            takeovers,
            notes: Vec::new(),
            pulls: options.pulls,
        };
        let mut desired: Vec<&Resource> = file.resources.values().collect();
        desired.sort_by_key(|resource| {
            (resource.kind.rank(), &resource.id.parent, resource.values["position"].number())
        });
        let mut changes = plan.changes(&desired);
        let deleted = plan.deleted(&changes, options.prunes);
        file.refuse(references::check(file, state, &deleted))?;

        for step in changes.values_mut().filter(|step| step.replacement.is_some()) {
            step.carried = plan.carried_values(step, &deleted);
        }
        let early = plan.early_deletions(&deleted);
        let mut deletions = plan.deletions(&deleted, &changes);
        plan.steps.extend(deletions.extract_if(.., |step| early.contains(&step.resource.id)));
        let created: BTreeSet<&Id> =
            changes.iter().filter(|(_, step)| step.action == Action::Create).map(|(id, _)| *id).collect();
        for step in desired.iter().filter_map(|resource| changes.remove(&resource.id)) {
            // A new instance needs its volumes for its placement, and a new router its subnets for its routes.
            let is_included = ["attachment", "router-subnet"].contains(&step.resource.id.kind)
                && step.resource.parent().is_some_and(|parent| created.contains(&parent));
            if !is_included
                && (step.action == Action::Create || !step.changes.is_empty() || !step.notes.is_empty())
            {
                plan.steps.push(step);
            }
        }
        plan.steps.extend(deletions);
        selection::restrict(&mut plan, options)?;
        plan.arrange_turns(&early);
        plan.mark_interruptions();
        plan.add_notes();
        Ok(plan)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.takeovers.is_empty()
    }

    /// Whether a resource goes for good.
    pub(crate) fn prunes(&self, id: &Id) -> bool {
        let deletes = |step: &Step<'_>| step.action == Action::Delete && step.resource.id == *id;
        !self.file.resources.contains_key(id) && self.steps.iter().any(deletes)
    }

    /// Returns a step for each resource of the file, even if it is unchanged.
    fn changes(&self, desired: &[&'a Resource]) -> Steps<'a> {
        let mut steps = Steps::new();
        let mut reordered_listener = None;
        for &resource in desired {
            let parent = resource.parent().and_then(|parent| self.state.resources.get(&parent));
            if resource.is_implied && parent.is_some_and(|parent| parent.file != self.file.name) {
                continue;
            }
            let mut step = self.compare(resource);
            follow_dependencies(&mut step, &steps);
            if resource.id.kind == "instance" {
                self.settle_boot_disk(&mut step, &mut steps);
            }
            if resource.kind.noun == "Policy" {
                if reordered_listener == Some(&resource.id.parent) {
                    step.repeat("position", Effect::Update);
                } else if step.action == Action::Create || step.change("position").is_some() {
                    reordered_listener = Some(&resource.id.parent);
                }
            }
            steps.insert(&resource.id, step);
        }
        steps
    }

    /// Decides between a rebuild and a replacement. A secret is known only in the run that creates its key, so new
    /// user data and its keys are made together.
    fn settle_boot_disk(&self, step: &mut Step<'_>, earlier: &mut Steps<'_>) {
        let mut keys = step.resource.references();
        keys.retain(|(_, id)| id.kind == "access-key");
        for (_, id) in &keys {
            let Some(key) = earlier.get(id) else { continue };
            // A launch can complete after its run was killed, while the next run replaces the key.
            let held_id =
                step.current.and_then(|current| current.row["declared"]["notes"].get(id.to_string()));
            let is_stale = held_id.zip(key.current).is_some_and(|(held_id, key)| *held_id != key.row["id"]);
            if step.action == Action::Update
                && (key.action == Action::Create || is_stale)
                && step.change("user-data").is_none()
            {
                step.repeat("user-data", Effect::Rebuild);
                step.notes.push(format!("its user data needs the new {id}"));
            }
        }
        let rebuilt = step
            .changes
            .iter()
            .find(|change| change.effect == Effect::Rebuild)
            .map(|change| change.field.key);
        match rebuilt.filter(|_| step.action == Action::Update) {
            Some(_) if instance::can_rebuild(step, self.file, self.state) => {
                step.loss = Some("its boot disk and snapshots".to_owned());
            }
            Some(key) => step.replace(format!("{key} cannot be changed in place")),
            None => {}
        }
        for (_, id) in
            keys.iter().filter(|_| step.action == Action::Create || step.change("user-data").is_some())
        {
            if let Some(key) = earlier.get_mut(id) {
                key.replace(format!("the new user data of {} needs its secret", step.resource.id));
            }
        }
    }

    fn compare(&self, resource: &'a Resource) -> Step<'a> {
        let current = self.state.resources.get(&resource.id);
        let mut step = Step::new(Action::Create, resource, current);
        let Some(current) = current else { return step };
        let is_own = current.file == self.file.name;
        step.action = Action::Update;
        for field in resource.kind.fields {
            let old = &current.resource.values[field.key];
            let new = match resource.values.get(field.key) {
                Some(value) => value.clone(),
                None if is_own && !field.is_kept => current.default(field, resource),
                None => continue,
            };
            if old.is_null() || new.is_null() || *old == new {
                continue;
            }
            let change = Change { field, old: old.clone(), new, effect: field.effect };
            let Some(effect) = (resource.kind.effect)(&change, current) else { continue };
            if effect == Effect::Replace {
                step.replace(format!("{} cannot be changed in place", field.key));
            }
            step.changes.push(Change { effect, ..change });
        }
        if let Some(reason) = current.row["unusable"].as_str() {
            step.replace(reason.to_owned());
        }
        let adds_rule =
            |change: &Change| change.new.items().iter().any(|rule| !change.old.items().contains(rule));
        if step.change("lifecycle").is_some_and(adds_rule) && current.row["objects"] != 0 {
            step.loss = Some("the objects that the new lifecycle rules expire".to_owned());
        } else if resource.id.kind == "object" {
            if !self.file.is_named(&current.stored_file) && !step.changes.is_empty() {
                step.loss = Some("its content, which this file did not write".to_owned());
            }
            if current.file != current.stored_file && resource.data.contains_key("file") {
                step.repeat("file", Effect::Update);
            }
        }
        if resource.id.kind == "app" {
            step.notes.extend(current.row["unsettled"].as_str().map(str::to_owned));
            step.notes.extend(
                self.pulls.then(|| "it pulls its images, and restarts if one has changed".to_owned()),
            );
        }
        if !current.row["rotated_keys"].items().is_empty() && (is_own || resource.values["key"].is_array()) {
            step.repeat("key", Effect::Authorize);
        }
        step
    }

    fn deleted(&mut self, changes: &Steps<'a>, prunes: bool) -> BTreeSet<&'a Id> {
        let mut deleted = BTreeSet::new();
        for (id, observed) in &self.state.resources {
            let resource = &observed.resource;
            let is_setting = resource.kind.is_part
                && resource.parent().is_some_and(|parent| self.file.resources.contains_key(&parent));
            let is_dropped = observed.file == self.file.name && !self.file.resources.contains_key(id);
            let is_replaced = changes.get(id).is_some_and(|step| step.replacement.is_some());
            if is_replaced || (is_dropped && (prunes || is_setting || observed.row["is_spare"] == true)) {
                deleted.insert(id);
            } else if is_dropped {
                self.leftovers.push(id);
            }
        }
        deleted
    }

    /// Returns the deletions that must precede the creations. All others come last, so that a failure leaves
    /// their resources in service.
    fn early_deletions(&self, deleted: &BTreeSet<&'a Id>) -> BTreeSet<Id> {
        let mut resources: Vec<_> = deleted.iter().map(|id| &self.state.resources[*id].resource).collect();
        resources.sort_by_key(|resource| resource.kind.rank());
        let mut early = BTreeSet::new();
        for resource in resources.iter().filter(|resource| self.is_volume_wanted(&resource.id)) {
            early.extend(resource.parent().filter(|instance| deleted.contains(instance)));
        }
        for resource in resources {
            let is_replaced = self.file.resources.contains_key(&resource.id);
            let blocks_another =
                resource.references().iter().any(|(_, id)| !is_copied(id) && early.contains(id));
            let is_spare = self.state.resources[&resource.id].row["is_spare"] == true;
            // A subnet stays connected for its floating IPs and routes, unless another router takes it.
            let is_taken = resource.id.kind == "router-subnet"
                && self
                    .file
                    .resources
                    .keys()
                    .any(|id| id.kind == resource.id.kind && id.name == resource.id.name);
            if is_replaced || blocks_another || is_spare || is_taken || resource.kind.is_exclusive {
                early.insert(resource.id.clone());
            }
        }
        early
    }

    /// Whether this is an attachment whose volume the file replaces, or gives to another instance.
    fn is_volume_wanted(&self, attachment: &Id) -> bool {
        let is_other = |id: &Id| id.kind == attachment.kind && id.name == attachment.name && id != attachment;
        let volume = Id::new("volume", &attachment.name);
        let is_replaced = |resource| self.compare(resource).replacement.is_some();
        attachment.kind == "attachment"
            && (self.file.resources.keys().any(is_other)
                || self.file.resources.get(&volume).is_some_and(is_replaced))
    }

    fn deletions(&self, deleted: &BTreeSet<&'a Id>, changes: &Steps<'a>) -> Vec<Step<'a>> {
        let collateral = self.collateral(deleted);
        let mut steps = Vec::new();
        for &id in deleted {
            let current = &self.state.resources[id];
            let resource = &current.resource;
            // The other parts use resources that may be deleted before their parent.
            let ends_with_parent = !resource.kind.is_part || id.kind == "attachment";
            if ends_with_parent && resource.parent().is_some_and(|parent| deleted.contains(&parent)) {
                continue;
            }
            let mut losses: Vec<String> = collateral.get(id).cloned().unwrap_or_default();
            if id.kind == "instance" {
                losses.extend(self.lost_with_instance(current, deleted));
            }
            if !resource.kind.loses.is_empty() {
                losses.insert(0, resource.kind.loses.to_owned());
            } else if current.file != self.file.name && !resource.kind.is_part {
                losses.insert(0, "a resource that this file did not create".to_owned());
            }
            steps.push(Step {
                replacement: changes.get(id).and_then(|step| step.replacement.clone()),
                loss: (!losses.is_empty()).then(|| losses.join(", ")),
                ..Step::new(Action::Delete, resource, Some(current))
            });
        }
        steps.sort_by_key(|step| usize::MAX - step.resource.kind.rank());
        steps
    }

    /// Returns what would vanish with each deleted resource, although the plan does not delete it.
    fn collateral(&self, deleted: &BTreeSet<&'a Id>) -> BTreeMap<Id, Vec<String>> {
        let mut collateral: BTreeMap<Id, Vec<String>> = BTreeMap::new();
        for (id, observed) in self.state.resources.iter().filter(|(id, _)| !deleted.contains(id)) {
            let container = match id.kind {
                "subnet" => Some(Id::new("network", observed.resource.values["network"].text())),
                _ => observed.resource.parent(),
            };
            if let Some(container) = container.filter(|container| deleted.contains(container)) {
                collateral.entry(container).or_default().push(id.to_string());
            }
        }
        collateral
    }

    /// Fails if a step changes a resource of another file, which would change it back.
    pub(crate) fn ensure_no_other_owner(&self) -> Result<(), Misuse> {
        let mut mistakes = Vec::new();
        let steps = self.steps.iter().filter(|step| step.action != Action::Delete && !step.is_check);
        let renamed =
            self.takeovers.iter().copied().filter(|observed| takeover::old_name(observed).is_some());
        for Observed { resource, file: owner, .. } in steps.filter_map(|step| step.current).chain(renamed) {
            if !owner.is_empty() && *owner != self.file.name {
                let id = &resource.id;
                mistakes.push((
                    self.file.resources.get(id).map_or(0, |resource| resource.line),
                    format!(
                        "{id} would change, but belongs to the file named {owner}; take it over with --adopt, or \
                         set {RENAMED_FROM} = \"{owner}\" if that was this file's name"
                    ),
                ));
            }
        }
        self.file.refuse(mistakes)
    }

    /// Fails if an instance's node cannot do its step, so that no other instance is stopped in vain.
    pub(crate) fn ensure_nodes_are_up(&self) -> Result<(), Status> {
        for step in &self.steps {
            let Some(name) = step.instance() else { continue };
            let row = self.state.instance(&name);
            let needs_node = step.disrupts()
                || step.is_check
                || step.resource.id.kind == "app"
                || row["is_rebuilding"] == true;
            if is_node_down(row) && needs_node {
                return Err(Status::failed_precondition(format!(
                    "instance.{name} is on node {}, which is down; nothing was changed. Bring the node back, or \
                     leave the instance out with --only",
                    row["machine"].text()
                )));
            }
        }
        Ok(())
    }

    /// Identifies the takeovers, the steps, and the state of the resources that they change.
    pub(crate) fn fingerprint(&self, project_id: &str) -> String {
        let mut text = self.steps_fingerprint(project_id);
        for Observed { resource, stored_file, row, .. } in &self.takeovers {
            text += &format!("\n{} {stored_file} {}", resource.id, row["id"]);
        }
        digest(text.as_bytes()).chars().take(16).collect()
    }

    /// Leaves out the order and the checks, which follow the members' health, and what a takeover may change.
    pub(crate) fn steps_fingerprint(&self, project_id: &str) -> String {
        let mut lines = BTreeSet::from([format!("{project_id} {}", self.file.name)]);
        for step in self.steps.iter().filter(|step| !step.is_check) {
            let Resource { id, values, .. } = step.resource;
            let mut line = format!("{} {id} {values} {:?}", step.action.verb(), step.loss);
            if let Some(current) = step.current {
                let mut values = current.resource.values.entries();
                // An adoption notes the values that were unknown.
                values.retain(|(key, _)| {
                    step.change(key).is_some()
                        || step.resource.kind.field(key).is_some_and(|field| !field.is_noted)
                });
                line += &format!(" {} {values:?}", current.row["id"]);
            }
            lines.insert(line);
        }
        lines.extend(self.steps.iter().flat_map(|step| step.interrupts.iter().cloned()));
        digest(Vec::from_iter(lines).join("\n"))
    }
}

pub(crate) fn is_node_down(instance: &Value) -> bool {
    instance["reason"].text().starts_with(&format!("node {} is down", instance["machine"].text()))
}

/// Whether a resource is copied into those that name it, which then outlive it.
fn is_copied(id: &Id) -> bool {
    ["image", "ssh-key"].contains(&id.kind)
}

/// Extends a step for the replacement of a resource that it uses.
fn follow_dependencies(step: &mut Step<'_>, earlier: &Steps<'_>) {
    let Some(current) = step.current else { return };
    // A member follows its instance's ID, so a new instance with the same name needs a new member.
    if current.row["is_orphaned"] == true {
        step.replace("its instance was deleted".to_owned());
    }
    for (key, id) in current.resource.references() {
        let Some(dependency) = earlier.get(&id) else { continue };
        let is_replaced = dependency.replacement.is_some();
        let has_new_port = is_replaced || dependency.has_effect(Effect::Reconnect);
        match (step.resource.id.kind, id.kind) {
            ("instance", "ssh-key") if is_replaced => step.repeat(key, Effect::Authorize),
            ("app", _) if dependency.action == Action::Create || dependency.has_effect(Effect::Rebuild) => {
                step.notes.push(format!("{id} has a new disk, so no earlier deployment can be undone"));
            }
            _ if is_copied(&id) => {}
            ("floating-ip", "instance") if has_new_port => step.repeat(key, Effect::Update),
            _ if is_replaced => step.replace(format!("{id} is replaced")),
            ("member", "instance") if dependency.action == Action::Create => {
                step.replace("its instance was deleted".to_owned());
            }
            // A member of release 0.4 follows the port, and not the instance.
            ("member", "instance") if has_new_port && current.row["instance_id"].text().is_empty() => {
                step.replace(format!("{id} gets another port"));
            }
            _ => {}
        }
    }
}
