//! Limits a plan to the resources that the user names, and the steps that those need.

use std::collections::BTreeSet;

use photon_client::failure::Misuse;

use super::{Action, Options, Plan, Step, is_copied};
use crate::{
    json::Json as _,
    resource::{Id, ProjectFile, Resource, suggestion},
};

/// Returns the names that select a resource: its own, its parent's, and that of its load balancer, site or
/// application.
fn names(resource: &Resource, file: &ProjectFile) -> Vec<String> {
    let parent = resource.parent();
    let whole = parent.as_ref().and_then(|parent| file.resources.get(parent)).unwrap_or(resource);
    let mut names = vec![resource.id.to_string()];
    names.extend(parent.map(|parent| parent.to_string()));
    let balancer =
        if whole.id.kind == "load-balancer" { &whole.id.name } else { whole.values["load-balancer"].text() };
    if !balancer.is_empty() {
        names.extend(["load-balancer", "site"].map(|kind| format!("{kind}.{balancer}")));
    }
    let app = Id::new("app", &whole.id.name);
    if ["instance", "volume", "security-group"].contains(&whole.id.kind) && file.resources.contains_key(&app)
    {
        names.push(app.to_string());
    }
    // The file names the key, of which each instance has a copy.
    if let ("access-key", Some((key, _))) = (resource.id.kind, resource.id.name.split_once('/')) {
        names.push(Id::new("access-key", key).to_string());
    }
    names
}

pub(crate) fn is_selected(resource: &Resource, file: &ProjectFile, options: &Options) -> bool {
    options.only.is_empty() || names(resource, file).iter().any(|name| options.only.contains(name))
}

pub(super) fn restrict(plan: &mut Plan<'_>, options: &Options) -> Result<(), Misuse> {
    if options.only.is_empty() {
        return Ok(());
    }
    let owned = plan.state.resources.values().filter(|observed| observed.file == plan.file.name);
    let resources = plan.file.resources.values().chain(owned.map(|observed| &observed.resource));
    let known: BTreeSet<_> = resources.flat_map(|resource| names(resource, plan.file)).collect();
    if let Some(name) = options.only.iter().find(|name| !known.contains(*name)) {
        let known: Vec<_> = known.iter().map(String::as_str).collect();
        return Err(Misuse(format!("--only: the file has no resource {name:?}{}", suggestion(name, &known))));
    }

    let steps = &plan.steps;
    let mut is_kept: Vec<_> =
        steps.iter().map(|step| is_selected(step.resource, plan.file, options)).collect();
    let mut unvisited: Vec<_> = (0..steps.len()).filter(|index| is_kept[*index]).collect();
    while let Some(index) = unvisited.pop() {
        for (other, step) in steps.iter().enumerate() {
            if !is_kept[other] && needs(&steps[index], step, plan.file) {
                is_kept[other] = true;
                unvisited.push(other);
            }
        }
    }
    let omitted = is_kept.iter().filter(|is_kept| !**is_kept).count();
    plan.notes.extend((omitted > 0).then(|| format!("--only leaves out steps: {omitted}")));
    let mut is_kept = is_kept.into_iter();
    plan.steps.retain(|_| is_kept.next().unwrap_or(true));
    Ok(())
}

/// Whether `step` would fail or do harm without `other`.
fn needs(step: &Step<'_>, other: &Step<'_>, file: &ProjectFile) -> bool {
    let id = &step.resource.id;
    let other_id = &other.resource.id;
    let uses = |user: &Resource, id: &Id| user.references().iter().any(|(_, used)| used == id);
    let is_dependency = match (step.action, other.action) {
        (Action::Delete, _) => {
            !is_copied(id) && other.current.is_some_and(|current| uses(&current.resource, id))
        }
        // A listener's access rules come with it.
        (Action::Create, Action::Create) if other.resource.parent().as_ref() == Some(id) => true,
        (_, Action::Create) => uses(step.resource, other_id),
        _ => false,
    };
    let is_follower = match (id.kind, other_id.kind) {
        ("instance", "access-key" | "attachment") | ("access-key", "instance" | "access-key") => true,
        ("instance", "member" | "floating-ip") => {
            step.disrupts() && (other.replacement.is_some() || other_id.kind != "member")
        }
        _ => false,
    };
    // A new instance's attachments have no steps of their own.
    let needs_volume = (step.action, other.action, other_id.kind)
        == (Action::Create, Action::Create, "volume")
        && id.kind == "instance"
        && file.resources.contains_key(&Id::child("attachment", &id.name, &other_id.name));
    id == other_id
        || is_dependency
        || (is_follower && step.instance().is_some() && step.instance() == other.instance())
        || needs_volume
}
