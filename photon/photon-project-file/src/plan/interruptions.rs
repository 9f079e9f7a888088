//! Marks the steps during or after which a load balancer cannot serve, by following the pools' members through the
//! plan. Health is left out: a run stops rather than take the last healthy member of several.

use std::collections::{BTreeMap, BTreeSet};

use photon_records::declarations::v1::Interruption;

use super::{Action, Plan, Step};
use crate::{
    field::Effect,
    json::Json as _,
    resource::{Id, of_kind},
};

/// Each pool's members that get requests: the names of instances, and of other members.
type Members = BTreeMap<String, BTreeSet<String>>;

impl Plan<'_> {
    /// Combines the services' answers about a step with the plan's own. Only the plan can follow a pool through a
    /// rollout, because no service knows the members that its earlier steps bring.
    pub(crate) fn merge_interruptions(
        &self,
        step: &Step<'_>,
        mut found: Vec<Interruption>,
    ) -> Vec<Interruption> {
        let id = &step.resource.id;
        let is_balancer = |found: &Interruption| ["site", "listener"].contains(&found.kind.as_str());
        if ["app", "instance", "member"].contains(&id.kind) {
            found.retain(|found| !is_balancer(found) || !step.interrupts.is_empty());
            if !found.iter().any(is_balancer) {
                let site =
                    |name| Interruption::new("site", name, format!("has no member while {id} changes"));
                found.extend(step.interrupts.iter().map(site));
            }
        }
        // Stopping a load balancer that goes for good is the plan's purpose.
        let is_pruned = |name: &str| self.prunes(&Id::new("load-balancer", name));
        let closes_port = id.kind == "listener" && step.action == Action::Delete;
        if closes_port && found.is_empty() && !is_pruned(&self.balancer_of(id)) {
            found.push(Interruption::new("listener", &id.name, "stops listening"));
        }
        found.retain(|found| found.kind != "site" || !is_pruned(&found.name));
        let restarts = step.action == Action::Update && step.disrupts() && step.change("off").is_none();
        if restarts && found.iter().all(|found| found.kind != "instance") {
            let reason = if step.has_effect(Effect::Restart) { "restarts" } else { "changes its interfaces" };
            found.push(Interruption::new("instance", &id.name, reason));
        }
        found
    }

    pub(super) fn mark_interruptions(&mut self) {
        let mut members = self.current_members();
        let mut closed = BTreeSet::new();
        for index in 0..self.steps.len() {
            let step = &self.steps[index];
            let mut sites: BTreeSet<_> = self.closed_by(step).into_iter().collect();
            let emptied = self.follow(step, &mut members);
            let emptied = emptied.iter().map(|pool| self.balancer_of(&Id::new("pool", pool)));
            let emptied: Vec<_> = emptied.filter(|site| !closed.contains(site)).collect();
            closed.extend(sites.clone());
            sites.extend(emptied);
            self.steps[index].interrupts = sites;
        }
    }

    fn current_members(&self) -> Members {
        let mut members = Members::new();
        let instances: Vec<_> = self.state.resources.iter().filter(|(id, _)| id.kind == "instance").collect();
        for pool in &self.state.pools {
            let names = members.entry(pool.name.clone()).or_default();
            for member in pool.members.iter().filter(|member| member.row["broken_reason"].text().is_empty()) {
                match instances.iter().find(|(_, observed)| member.leads_to(&observed.row)) {
                    Some((_, observed)) if observed.resource.values["off"] == true => {}
                    Some((id, _)) => drop(names.insert(id.name.clone())),
                    None => drop(names.insert(member.id().to_owned())),
                }
            }
        }
        // The status of a pool without guests is not read.
        let known: BTreeSet<_> = members.keys().cloned().collect();
        for (id, observed) in self.state.resources.iter().filter(|(id, _)| id.kind == "member") {
            let values = &observed.resource.values;
            if !known.contains(&id.parent) && values["enabled"] != false && values["weight"] != 0 {
                let name = observed.row["id"].as_str().unwrap_or(&id.name);
                members.entry(id.parent.clone()).or_default().insert(name.to_owned());
            }
        }
        members
    }

    /// Returns the load balancer that a step deletes or disables, wholly or in part.
    fn closed_by(&self, step: &Step<'_>) -> Option<String> {
        let id = &step.resource.id;
        let disables =
            step.action == Action::Update && step.change("enabled").is_some_and(|change| change.new == false);
        match id.kind {
            _ if step.action != Action::Delete && !disables => None,
            "load-balancer" => Some(id.name.clone()),
            "pool" if step.action == Action::Delete && step.replacement.is_none() => None,
            "listener" | "pool" => Some(step.current?.resource.values["load-balancer"].text().to_owned()),
            _ => None,
        }
    }

    /// Applies a step, and returns the pools that it leaves without members.
    fn follow(&self, step: &Step<'_>, members: &mut Members) -> Vec<String> {
        let id = &step.resource.id;
        let mut emptied = Vec::new();
        match id.kind {
            "instance" if !step.is_check => {
                let stops = step.change("off").is_some_and(|change| change.new == true);
                let is_back = step.action != Action::Delete && !stops && step.resource.values["off"] != true;
                let mut left = Vec::new();
                for (pool, names) in members.iter_mut().filter(|_| step.disrupts()) {
                    if names.remove(&id.name) {
                        emptied.extend(names.is_empty().then(|| pool.clone()));
                        left.push(pool.clone());
                    }
                }
                if step.action == Action::Create || step.change("off").is_some() {
                    left.extend(self.pools_of(&id.name).into_keys());
                }
                for pool in left.into_iter().filter(|_| is_back) {
                    members.entry(pool).or_default().insert(id.name.clone());
                }
            }
            "app" if step.action == Action::Update => {
                let is_alone = |names: &BTreeSet<String>| names.iter().eq([&id.name]);
                emptied.extend(
                    members.iter().filter(|(_, names)| is_alone(names)).map(|(pool, _)| pool.clone()),
                );
            }
            "member" => {
                let names = members.entry(id.parent.clone()).or_default();
                let had_members = !names.is_empty();
                let values = &step.resource.values;
                if step.action != Action::Delete && values["enabled"] != false && values["weight"] != 0 {
                    names.extend(self.served_by(step));
                } else if !self.has_other_port(step) {
                    let leaving = self.served_by(step);
                    names.retain(|name| !leaving.contains(name));
                }
                // A pool that goes for good has lost its listeners before.
                let is_pruned = self.prunes(&Id::new("pool", &id.parent));
                emptied.extend((had_members && names.is_empty() && !is_pruned).then(|| id.parent.clone()));
            }
            _ => {}
        }
        emptied
    }

    /// Whether the file keeps a member's instance in its pool, with another port.
    fn has_other_port(&self, step: &Step<'_>) -> bool {
        let id = &step.resource.id;
        let others = of_kind(&self.file.resources, "member", &id.parent);
        let references = step.resource.references();
        references.len() > 1 && others.iter().any(|other| other.id != *id && other.references() == references)
    }

    /// Returns the entries of [`Members`] that a member stands for.
    fn served_by(&self, step: &Step<'_>) -> Vec<String> {
        let references = step.resource.references();
        let is_running = |name: &&String| {
            self.file
                .resources
                .get(&Id::new("instance", name))
                .is_none_or(|instance| instance.values["off"] != true)
        };
        if let Some((_, group)) = references.iter().find(|(_, id)| id.kind == "placement-group") {
            let existing = self.state.resources.values().map(|observed| &observed.resource);
            let instances = self.file.resources.values().chain(existing);
            let grouped =
                instances.filter(|other| other.id.kind == "instance" && other.values["group"] == group.name);
            let names = grouped.map(|instance| &instance.id.name);
            // An unread pool has the group itself.
            let own = (step.action == Action::Delete).then_some(&step.resource.id.name);
            return names.filter(is_running).chain(own).cloned().collect();
        }
        let row = step.current.filter(|_| step.action != Action::Create).map(|current| &current.row);
        let instance = step.instance().or_else(|| Some(row?["instance"].as_str()?.to_owned()));
        let own = row.and_then(|row| row["id"].as_str()).unwrap_or(&step.resource.id.name);
        vec![instance.unwrap_or_else(|| own.to_owned())]
    }
}
