//! Orders the steps so that a pool loses one instance at a time.
//!
//! An instance's *turn* has the steps that take it out of service and bring it back. It begins with a drain and
//! ends with a check. The turns follow all other creations and updates, in this order:
//!
//! 1. instances that do not serve anyway, first those that an earlier run has left drained;
//! 2. the checks of new instances, and of those that an earlier run has changed;
//! 3. healthy instances;
//! 4. the deployments of applications, which have checks of their own;
//! 5. instances that go for good.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::{Action, Plan, Step, is_copied};
use crate::{
    field::Effect,
    json::Json as _,
    pools::Member,
    resource::{Id, Resource, of_kind},
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Drained,
    Failing,
    Checks,
    Serving,
    Apps,
    Leaving,
}

impl<'a> Plan<'a> {
    /// `early` has the deletions that precede all creations.
    pub(super) fn arrange_turns(&mut self, early: &BTreeSet<Id>) {
        let is_image = |step: &Step<'_>| {
            step.resource.id.kind == "image" && (step.action != Action::Delete || step.replacement.is_some())
        };
        self.steps.sort_by_key(|step| !is_image(step));

        let apps: Vec<_> = self.steps.extract_if(.., |step| step.resource.id.kind == "app").collect();
        // The version that such an instance has now may be the reason for the deployment.
        let deployed: BTreeSet<_> = apps.iter().map(|step| step.resource.id.name.clone()).collect();
        let mut turns = self.take_turns(early);
        let mut checks = self.lone_checks(&turns);
        checks.retain(|step| !deployed.contains(&step.resource.id.name));
        turns.extend([(Stage::Checks, String::new(), checks), (Stage::Apps, String::new(), apps)]);
        turns.sort_by_key(|(stage, ..)| *stage);
        let is_late = |step: &Step<'_>| step.action == Action::Delete && !early.contains(&step.resource.id);
        let late: Vec<_> = self.steps.extract_if(.., |step| is_late(step)).collect();
        let last_serving = turns.iter().rposition(|(stage, ..)| *stage == Stage::Serving);
        for (index, (stage, name, mut steps)) in turns.into_iter().enumerate() {
            // An instance that already fails is not awaited, unless a healthy one is taken afterwards.
            let is_awaited = stage != Stage::Failing || last_serving.is_some_and(|last| index < last);
            if !name.is_empty() && is_awaited && !deployed.contains(&name) && !self.pools_of(&name).is_empty()
            {
                if let Some(first) = steps.iter_mut().find(|step| step.resource.id.kind != "access-key") {
                    first.drains = true;
                }
                steps.extend(self.check_of(&name).filter(|_| stage != Stage::Leaving));
            }
            self.steps.extend(steps);
        }
        self.steps.extend(late);
    }

    /// Removes the steps of each turn from the plan.
    fn take_turns(&mut self, early: &BTreeSet<Id>) -> Vec<(Stage, String, Vec<Step<'a>>)> {
        let disrupted: BTreeMap<String, (Action, bool)> = self
            .steps
            .iter()
            .filter(|step| step.disrupts())
            .map(|step| (step.resource.id.name.clone(), (step.action, step.has_effect(Effect::Reconnect))))
            .collect();
        let turn_of = |step: &Step<'_>| {
            let name = step.instance()?;
            let (action, reconnects) = *disrupted.get(&name)?;
            let is_part = match step.resource.id.kind {
                "member" => action == Action::Delete || (reconnects && step.replacement.is_some()),
                "floating-ip" => action == Action::Delete || reconnects,
                "attachment" => step.action == Action::Create || !self.is_volume_wanted(&step.resource.id),
                _ => true,
            };
            is_part.then_some(name)
        };
        let owners: Vec<_> = self.steps.iter().map(turn_of).collect();
        let pinned = self.pinned_instances(&owners, early);

        let mut turns: BTreeMap<String, Vec<Step<'a>>> = BTreeMap::new();
        let mut drained = BTreeSet::new();
        for (mut step, owner) in mem::take(&mut self.steps).into_iter().zip(owners) {
            match owner {
                Some(name) if !pinned.contains(&name) => turns.entry(name).or_default().push(step),
                owner => {
                    step.drains =
                        owner.is_some_and(|name| !self.pools_of(&name).is_empty() && drained.insert(name));
                    self.steps.push(step);
                }
            }
        }
        let arrange = |(name, mut steps): (String, Vec<Step<'a>>)| {
            if steps.iter().any(|step| step.action == Action::Update && step.has_effect(Effect::Rebuild)) {
                steps.sort_by_key(place_in_rebuild);
            }
            (self.stage(&name), name, steps)
        };
        turns.into_iter().map(arrange).collect()
    }

    /// Returns the instances whose steps cannot wait, because a step outside their turn needs a deletion first.
    fn pinned_instances(&self, owners: &[Option<String>], early: &BTreeSet<Id>) -> BTreeSet<String> {
        let mut pinned = BTreeSet::new();
        for (step, name) in self.steps.iter().zip(owners).filter(|(step, _)| step.action == Action::Delete) {
            let Some(name) = name else { continue };
            let is_awaited =
                |id: &Id| early.contains(id) && !is_copied(id) && *id != Id::new("instance", name);
            let attachments =
                self.state.resources.range(Id::child("attachment", name, "")..).map(|(id, _)| id);
            let mut attachments = attachments.take_while(|id| id.kind == "attachment" && id.parent == *name);
            if step.resource.references().iter().any(|(_, id)| is_awaited(id))
                || (step.resource.id.kind == "instance" && attachments.any(|id| self.is_volume_wanted(id)))
            {
                pinned.insert(name.clone());
            }
        }
        pinned
    }

    fn stage(&self, name: &str) -> Stage {
        let row = self.state.instance(name);
        let members: Vec<&Member> = self.state.pools.iter().flat_map(|pool| pool.members_of(row)).collect();
        if !self.file.resources.contains_key(&Id::new("instance", name)) {
            Stage::Leaving
        } else if members.iter().any(|member| self.file.is_named(member.drained_by())) {
            Stage::Drained
        } else if members.iter().any(|member| member.is_healthy || member.is_pending) {
            Stage::Serving
        } else {
            Stage::Failing
        }
    }

    /// Returns the checks of the instances that have no turn: new ones in pools that already serve, and those that
    /// an earlier run has left drained.
    fn lone_checks(&self, turns: &[(Stage, String, Vec<Step<'a>>)]) -> Vec<Step<'a>> {
        let mut names = BTreeSet::new();
        for step in self
            .steps
            .iter()
            .filter(|step| step.resource.id.kind == "instance" && step.action == Action::Create)
        {
            let pools = self.pools_of(&step.resource.id.name);
            let mut joined = self.state.pools.iter().filter(|pool| pools.contains_key(&pool.name));
            if step.resource.values["off"] != true
                && joined.any(|pool| pool.members.iter().any(Member::is_serving))
            {
                names.insert(step.resource.id.name.as_str());
            }
        }
        let members = self.state.pools.iter().flat_map(|pool| &pool.members);
        let drained: Vec<_> = members.filter(|member| self.file.is_named(member.drained_by())).collect();
        let deleted =
            self.steps.iter().filter(|step| step.action == Action::Delete && step.replacement.is_none());
        let deleted: BTreeSet<_> = deleted.map(|step| &step.resource.id).collect();
        for (id, observed) in self.state.resources.iter().filter(|(id, _)| id.kind == "instance") {
            if drained.iter().any(|member| member.leads_to(&observed.row)) && !deleted.contains(id) {
                names.insert(&id.name);
            }
        }
        names.retain(|name| turns.iter().all(|(_, other, _)| other != name));
        names.into_iter().filter_map(|name| self.check_of(name)).collect()
    }

    fn check_of(&self, name: &str) -> Option<Step<'a>> {
        let id = Id::new("instance", name);
        let current = self.state.resources.get(&id);
        let resource = self.file.resources.get(&id).or_else(|| Some(&current?.resource))?;
        let mut step = Step { is_check: true, ..Step::new(Action::Update, resource, current) };
        for pool in self.pools_of(name).into_keys() {
            step.notes.push(match self.has_health_check(&pool) {
                true => format!("waits for the health check of pool {pool}"),
                false => {
                    format!("pool {pool} has no health check, so this only waits until its port is open")
                }
            });
        }
        Some(step)
    }

    fn has_health_check(&self, pool: &str) -> bool {
        let id = Id::new("pool", pool);
        let current = self.state.resources.get(&id);
        let check = match (self.file.resources.get(&id), current) {
            (Some(resource), _) if resource.values["check"].is_string() => &resource.values["check"],
            (Some(_), Some(current)) if current.file == self.file.name => return true,
            (_, Some(current)) => &current.resource.values["check"],
            (_, None) => return true,
        };
        *check != "none"
    }

    /// Returns the pools that an instance is in, or that the file puts it in, with their load balancers.
    pub(crate) fn pools_of(&self, name: &str) -> BTreeMap<String, String> {
        let row = self.state.instance(name);
        let current = self.state.pools.iter().filter(|pool| pool.members_of(row).next().is_some());
        let mut pools: BTreeMap<_, _> =
            current.map(|pool| (pool.name.clone(), pool.balancer.clone())).collect();
        let id = Id::new("instance", name);
        let Some(instance) = self.file.resources.get(&id) else { return pools };
        let targets = [id, Id::new("placement-group", instance.values["group"].text())];
        let existing = self.state.resources.values().map(|observed| &observed.resource);
        let followers = existing
            .filter(|resource| resource.id.kind == "member" && resource.id.name.starts_with("group:"));
        let stated = of_kind(&self.file.resources, "pool", "").into_iter();
        let stated = stated.flat_map(|pool| of_kind(&self.file.resources, "member", &pool.id.name));
        for member in stated.chain(followers) {
            if member.references().iter().any(|(_, id)| targets.contains(id)) {
                let pool = &member.id.parent;
                pools.entry(pool.clone()).or_insert_with(|| self.balancer_of(&Id::new("pool", pool)));
            }
        }
        pools
    }

    /// Returns the name of the load balancer of a pool or a listener.
    pub(super) fn balancer_of(&self, id: &Id) -> String {
        let current = self.state.resources.get(id).map(|observed| &observed.resource);
        let name = |resource: &Resource| resource.values["load-balancer"].as_str().map(str::to_owned);
        self.file.resources.get(id).and_then(name).or_else(|| name(current?)).unwrap_or_default()
    }
}

/// The first boot needs its volumes and keys, and the old guest keeps its keys until it is gone.
fn place_in_rebuild(step: &Step<'_>) -> u8 {
    let is_spare = step.current.is_some_and(|current| current.row["is_spare"] == true);
    match (step.resource.id.kind, step.action) {
        ("access-key", Action::Delete) if is_spare => 0,
        ("access-key", Action::Delete) => 5,
        ("access-key", _) => 1,
        (_, Action::Delete) => 2,
        ("attachment", _) => 3,
        ("instance", _) => 4,
        _ => 6,
    }
}
