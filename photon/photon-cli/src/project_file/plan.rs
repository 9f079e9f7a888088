//! Compares a file with a project, and orders the steps between them. There is no I/O.
//!
//! - Only resources that the file created are deleted, unless the file describes their replacement.
//! - Of a resource that the file did not create, only the keys that the file sets are compared.
//! - An unknown value is never a difference.
//! - The plan for the state after any step leads to the same end.

use std::collections::{BTreeMap, BTreeSet};

use photon_records::declarations::digest;
use serde_json::Value;

use super::{
    field::{Effect, Field},
    json::Json as _,
    references,
    resource::{Id, ProjectFile, Resource},
    state::{Observed, State},
};
use crate::failure::Misuse;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Update,
    Delete,
}

impl Action {
    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

#[derive(Clone)]
pub(super) struct Change {
    pub(super) field: &'static Field,
    pub(super) old: Value,
    pub(super) new: Value,
    pub(super) effect: Effect,
}

pub(super) struct Step<'a> {
    pub(super) action: Action,
    /// The file's resource or, for a deletion, the cloud's.
    pub(super) resource: &'a Resource,
    pub(super) current: Option<&'a Observed>,
    pub(super) changes: Vec<Change>,
    /// Why the resource is replaced. A replacement is a deletion and a creation.
    pub(super) replacement: Option<String>,
    /// What the step destroys. The user must then name the resource.
    pub(super) loss: Option<String>,
}

impl Step<'_> {
    pub(super) fn has_effect(&self, effect: Effect) -> bool {
        self.changes.iter().any(|change| change.effect == effect)
    }

    pub(super) fn change(&self, key: &str) -> Option<&Change> {
        self.changes.iter().find(|change| change.field.key == key)
    }

    fn replace(&mut self, reason: String) {
        if self.action == Action::Update {
            self.action = Action::Create;
            self.replacement = Some(reason);
        }
    }

    /// Sends an unchanged value again, because an earlier step disturbs it.
    fn repeat(&mut self, key: &str) {
        let (Some(field), Some(current)) = (self.resource.kind.field(key), self.current) else { return };
        if self.change(key).is_none() {
            let value = &current.resource.values[key];
            self.changes.push(Change {
                field,
                old: value.clone(),
                new: value.clone(),
                effect: Effect::Update,
            });
        }
    }
}

pub(super) struct Plan<'a> {
    pub(super) file: &'a ProjectFile,
    pub(super) state: &'a State,
    pub(super) steps: Vec<Step<'a>>,
    /// What the file created and no longer has, unless it is pruned.
    pub(super) leftovers: Vec<&'a Id>,
}

type Steps<'a> = BTreeMap<&'a Id, Step<'a>>;

impl<'a> Plan<'a> {
    pub(super) fn new(file: &'a ProjectFile, state: &'a State, prunes: bool) -> Result<Self, Misuse> {
        let mut plan = Self { file, state, steps: Vec::new(), leftovers: Vec::new() };
        let mut desired: Vec<&Resource> = file.resources.values().collect();
        desired.sort_by_key(|resource| {
            (resource.kind.rank(), &resource.id.parent, resource.values["position"].number())
        });
        let mut changes = plan.changes(&desired);
        let deleted = plan.deleted(&changes, prunes);
        file.refuse(references::check(file, state, &deleted))?;

        let early = plan.early_deletions(&deleted);
        let mut deletions = plan.deletions(&deleted, &changes);
        plan.steps.extend(deletions.extract_if(.., |step| early.contains(&step.resource.id)));
        let created: BTreeSet<&Id> =
            changes.iter().filter(|(_, step)| step.action == Action::Create).map(|(id, _)| *id).collect();
        for step in desired.iter().filter_map(|resource| changes.remove(&resource.id)) {
            // A new instance needs its volumes for its placement, and a new router its subnets for its routes.
            let is_included = ["attachment", "router-subnet"].contains(&step.resource.id.kind)
                && step.resource.parent().is_some_and(|parent| created.contains(&parent));
            if !is_included && (step.action == Action::Create || !step.changes.is_empty()) {
                plan.steps.push(step);
            }
        }
        plan.steps.extend(deletions);
        Ok(plan)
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
            pair_with_keys(&mut step, &mut steps);
            if resource.kind.noun == "Policy" {
                if reordered_listener == Some(&resource.id.parent) {
                    step.repeat("position");
                } else if step.action == Action::Create || step.change("position").is_some() {
                    reordered_listener = Some(&resource.id.parent);
                }
            }
            steps.insert(&resource.id, step);
        }
        steps
    }

    fn compare(&self, resource: &'a Resource) -> Step<'a> {
        let current = self.state.resources.get(&resource.id);
        let mut step = Step {
            action: Action::Create,
            resource,
            current,
            changes: Vec::new(),
            replacement: None,
            loss: None,
        };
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
        } else if resource.id.kind == "object" && !is_own && !step.changes.is_empty() {
            step.loss = Some("its content, which this file did not write".to_owned());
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
            if is_replaced || (is_dropped && (prunes || is_setting)) {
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
        for resource in resources.iter().filter(|resource| resource.id.kind == "attachment") {
            early.extend(resource.parent().filter(|instance| deleted.contains(instance)));
        }
        for resource in resources {
            let is_replaced = self.file.resources.contains_key(&resource.id);
            let blocks_another = resource.references().iter().any(|(_, id)| early.contains(id));
            // A subnet stays connected for its floating IPs and routes, unless another router takes it.
            let is_taken = resource.id.kind == "router-subnet"
                && self
                    .file
                    .resources
                    .keys()
                    .any(|id| id.kind == resource.id.kind && id.name == resource.id.name);
            if is_replaced || blocks_another || is_taken || resource.kind.is_exclusive {
                early.insert(resource.id.clone());
            }
        }
        early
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
            if !resource.kind.loses.is_empty() {
                losses.insert(0, resource.kind.loses.to_owned());
            } else if current.file != self.file.name && !resource.kind.is_part {
                losses.insert(0, "a resource that this file did not create".to_owned());
            }
            steps.push(Step {
                action: Action::Delete,
                resource,
                current: Some(current),
                changes: Vec::new(),
                replacement: changes.get(id).and_then(|step| step.replacement.clone()),
                loss: (!losses.is_empty()).then(|| losses.join(", ")),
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
    pub(super) fn ensure_no_other_owner(&self) -> Result<(), Misuse> {
        let mut mistakes = Vec::new();
        for step in self.steps.iter().filter(|step| step.action != Action::Delete) {
            let owner = step.current.map_or("", |current| &current.file);
            if !owner.is_empty() && owner != self.file.name {
                let id = &step.resource.id;
                mistakes.push((
                    step.resource.line,
                    format!("{id} would change, but belongs to the file named {owner}"),
                ));
            }
        }
        self.file.refuse(mistakes)
    }

    /// Identifies the steps, and the state of the resources that they change.
    pub(super) fn fingerprint(&self, project_id: &str) -> String {
        let mut text = format!("{project_id} {}", self.file.name);
        for step in &self.steps {
            let Resource { id, values, .. } = step.resource;
            text += &format!("\n{} {id} {values} {:?}", step.action.verb(), step.loss);
            if let Some(current) = step.current {
                text += &format!(" {} {}", current.row["id"], current.resource.values);
            }
        }
        digest(text.as_bytes()).chars().take(16).collect()
    }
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
            // These are copied at creation.
            (_, "image" | "ssh-key") => {}
            ("floating-ip", "instance") if has_new_port => step.repeat(key),
            _ if is_replaced => step.replace(format!("{id} is replaced")),
            ("member", "instance") if dependency.action == Action::Create => {
                step.replace("its instance was deleted".to_owned());
            }
            ("member", "instance") if has_new_port => step.replace(format!("{id} gets another port")),
            _ => {}
        }
    }
}

/// A secret is known only in the run that creates its key, so an instance and its keys are created together.
fn pair_with_keys(step: &mut Step<'_>, earlier: &mut Steps<'_>) {
    let mut keys = step.resource.references();
    keys.retain(|(_, id)| id.kind == "access-key");
    for (_, id) in &keys {
        let Some(key) = earlier.get(id) else { continue };
        // A launch can complete after its run was killed, while the next run replaces the key.
        let held_id = step.current.and_then(|current| current.row["declared"]["notes"].get(id.to_string()));
        let is_stale = held_id.zip(key.current).is_some_and(|(held_id, key)| *held_id != key.row["id"]);
        if key.action == Action::Create || is_stale {
            step.replace(format!("its user data needs the new {id}"));
        }
    }
    for (_, id) in keys.iter().filter(|_| step.action == Action::Create) {
        if let Some(key) = earlier.get_mut(id) {
            key.replace(format!("the new {} needs its secret", step.resource.id));
        }
    }
}
