//! The order of the steps for instances that serve in a pool.

use proptest::prelude::*;
use serde_json::json;

use super::{file, planning::deployed};
use crate::{
    plan::{Options, Plan, Step},
    pools::{Member, Pool},
    resource::Id,
    state::State,
};

const BALANCER: &str = "[placement-group.g]\n[load-balancer.l]\nlisten = 80\nmember = 'group:g:80'\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Pending,
    Failing,
    Drained,
}

use Health::{Drained, Failing, Healthy, Pending};

/// Describes instances, each with the release of its script.
fn tables(instances: &[(&str, u32)]) -> String {
    let describe = |(name, release): &(&str, u32)| {
        format!("[instance.{name}]\ngroup = 'g'\nuser-data.text = '#!{release}'\n")
    };
    BALANCER.to_owned() + &instances.iter().map(describe).collect::<String>()
}

fn running(instances: &[(&str, u32, Health)]) -> State {
    let releases: Vec<_> = instances.iter().map(|(name, release, _)| (*name, *release)).collect();
    let mut state = deployed(&file(&tables(&releases)));
    let mut pool = Pool { name: "l".to_owned(), balancer: "l".to_owned(), rise: 1, ..Pool::default() };
    for (name, _, health) in instances {
        state.resources.get_mut(&Id::new("instance", name)).unwrap().row = json!({ "id": name });
        let drained_by = if *health == Drained { "shop" } else { "" };
        let row = json!({ "id": format!("member-{name}"), "instance_id": name, "drained_by": drained_by });
        pool.members.push(Member { row, is_healthy: *health == Healthy, is_pending: *health == Pending });
    }
    state.pools.push(pool);
    state
}

fn title(step: &Step<'_>) -> String {
    let drain = if step.drains { "drain and " } else { "" };
    let mark = if step.interrupts.is_empty() { "" } else { "!" };
    format!("{drain}{} {}{mark}", step.verb(), step.resource.id.name)
}

fn titles(tables: &str, state: &State, only: &[&str]) -> Vec<String> {
    let file = file(tables);
    let only = only.iter().map(|name| (*name).to_owned()).collect();
    let plan = Plan::new(&file, state, &Options { prunes: true, only, ..Options::default() }).unwrap();
    plan.steps.iter().map(title).collect()
}

#[test]
fn new_instances_come_first_and_pruned_ones_last() {
    let state = running(&[("a", 1, Healthy), ("b", 1, Healthy)]);

    let steps = titles(&tables(&[("b", 2), ("c", 2)]), &state, &[]);

    assert_eq!(steps, ["create c", "check c", "drain and update b", "check b", "drain and delete a"]);
}

#[test]
fn instance_of_a_stopped_deployment_is_checked_before_another_is_taken() {
    let state = running(&[("a", 1, Healthy), ("b", 2, Drained)]);

    let again = titles(&tables(&[("a", 2), ("b", 2)]), &state, &[]);
    let earlier = titles(&tables(&[("a", 1), ("b", 1)]), &state, &[]);

    assert_eq!(again, ["check b", "drain and update a", "check a"]);
    assert_eq!(earlier, ["drain and update b", "check b"]);
}

#[test]
fn change_of_the_only_member_interrupts_its_site() {
    let state = running(&[("a", 1, Healthy)]);
    let larger = tables(&[("a", 1)]) + "memory = '2G'";

    assert_eq!(titles(&tables(&[("a", 2)]), &state, &[]), ["drain and update a!", "check a"]);
    assert_eq!(titles(&larger, &state, &[]), ["drain and update a!", "check a"]);
    assert_eq!(titles(&tables(&[]), &state, &[]), ["drain and delete a!"]);
    assert_eq!(titles(&(tables(&[("a", 1)]) + "description = 'x'"), &state, &[]), ["update a"]);
}

#[test]
fn plan_says_that_a_pool_has_no_health_check() {
    let state = running(&[("a", 1, Healthy), ("b", 1, Healthy)]);
    let file = file(&tables(&[("a", 2), ("b", 1)]).replace("listen = 80", "listen = 80\ncheck = 'none'"));

    let plan = Plan::new(&file, &state, &Options::default()).unwrap();

    let notes = &plan.steps.last().unwrap().notes;
    assert!(notes[0].starts_with("pool l has no health check"), "{notes:?}");
}

#[test]
fn only_limits_the_plan() {
    let state = running(&[("a", 1, Healthy), ("b", 1, Healthy)]);
    let changed = tables(&[("a", 2), ("b", 2)]) + "[volume.v]\nsize = 1";
    let misspelled = Options { only: vec!["instance.d".to_owned()], ..Options::default() };

    assert_eq!(titles(&changed, &state, &["instance.b"]), ["drain and update b", "check b"]);
    assert_eq!(titles(&changed, &state, &["volume.v"]), ["create v"]);
    let error = Plan::new(&file(&changed), &state, &misspelled).err().unwrap();
    assert!(error.0.contains("has no resource \"instance.d\""), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn healthy_instance_is_taken_only_after_every_earlier_change_is_checked(
        instances in prop::array::uniform4((1..3_u32, prop::sample::select(&[Healthy, Pending, Failing, Drained][..]))),
    ) {
        let names = ["a", "b", "c", "d"];
        let instances: Vec<_> =
            names.iter().zip(instances).map(|(name, (release, health))| (*name, release, health)).collect();
        let state = running(&instances);
        let file = file(&tables(&names.map(|name| (name, 2))));

        let plan = Plan::new(&file, &state, &Options::default()).unwrap();

        let drained = instances.iter().filter(|(.., health)| *health == Drained);
        let mut unchecked: Vec<_> = drained.map(|(name, ..)| *name).collect();
        for step in &plan.steps {
            let name = step.resource.id.name.as_str();
            if step.is_check {
                unchecked.retain(|other| *other != name);
                continue;
            }
            if instances.iter().any(|(other, _, health)| *other == name && [Healthy, Pending].contains(health)) {
                prop_assert!(step.drains && unchecked.is_empty(), "{name} is taken before {unchecked:?}");
            }
            unchecked.push(name);
        }
        // Only an instance that already failed may stay unchecked. It has no drain to end.
        let is_failing = |name: &&str| instances.iter().any(|(other, _, health)| other == name && *health == Failing);
        prop_assert!(unchecked.iter().all(is_failing), "{unchecked:?} stay drained");
    }
}
