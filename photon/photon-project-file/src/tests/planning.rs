//! Plans, against a model of a project.

use std::{collections::BTreeSet, path::Path};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::file;
use crate::{
    calls::{Job, Secrets},
    deploy::ensure_losses_allowed,
    export, parse,
    plan::{Action, Options, Plan, Step},
    print::print,
    resource::{Id, ProjectFile, Resource, of_kind},
    state::{Observed, State},
    takeover, wire,
};

const INSTANCE_WITH_KEY: &str =
    "[access-key.app]\n[instance.a]\nuser-data.text = '#!${access-key.app.secret}'\n";

/// A random file takes one alternative from each row. Only the last row has content that an export lacks.
const FRAGMENTS: [[&str; 3]; 9] = [
    [
        "",
        "[namespace.a]\nsize = '1M'",
        "[bucket.abc]\nversioning = true\npublic = ''\ncors = { origin = '*', method = 'GET' }",
    ],
    [
        "",
        "[zone.'a.org'.record]\n'www A' = '192.0.2.1'",
        "[zone.'a.org']\nretry = '1h'\nrecord.'www CNAME' = 'b.org.'",
    ],
    [
        "",
        "[network.a]\nsubnet = '10.0.0.0/24'\n[router.a]\nsubnet = 'a'",
        "[network.a]\nsubnet = '10.1.0.0/24'\nnat = true",
    ],
    [
        "",
        "[security-group.a]\nallow = ['icmp', 'tcp:22 from group:a']",
        "[security-group.a]\nno-egress = true\nallow = 'udp:53 to all'",
    ],
    [
        "[placement-group.g]",
        "[placement-group.g]\nsoft = true",
        "[placement-group.g]\n[address-group.a]\naddress = '10.0.0.0/8'",
    ],
    [
        "[instance.x]\ngroup = 'g'",
        "[volume.v]\nsize = 1\n[instance.x]\nvolume = 'v'\ncpus = 2\n[floating-ip.f]\nport = 'x'",
        "[volume.v]\nsize = 2\n[instance.x]\n[instance.y]\nvolume = 'v'\ntag.team = 'web'",
    ],
    [
        "",
        "[site.'a.org']\nmember = 'instance:x:80'\naccess.r.allow = '10.0.0.0/8'",
        "[site.'a.org']\nmember = 'group:g:80'\ncheck = 'http:/up'",
    ],
    [
        "[load-balancer.l]\nlisten = ['53/tcp', '53/udp']\nmember = '10.0.0.5:53'",
        "[load-balancer.l]\nlisten = 80\n[listener.l-80.policy]\nb.reject = true\na.to-pool = 'l'",
        "[load-balancer.l]\nlisten = 80\nmember.'10.0.0.5:80'.backup = true\nresponse-header = '-Server'",
    ],
    [
        "",
        INSTANCE_WITH_KEY,
        "[access-key.app]\nread-only = true\n[instance.a]\nuser-data.text = '#!${access-key.app.secret}'",
    ],
];

fn options(prunes: bool) -> Options {
    Options { prunes, ..Options::default() }
}

fn random_file(choices: &[usize]) -> ProjectFile {
    let tables: Vec<_> = FRAGMENTS.iter().zip(choices).map(|(row, choice)| row[*choice]).collect();
    file(&tables.join("\n"))
}

fn create(state: &mut State, declared: &Resource, file: &str) {
    for (_, id) in declared.references() {
        let is_provided = id.name.contains(':') || id == Id::new("network", "default");
        assert!(is_provided || state.resources.contains_key(&id), "{} is created before {id}", declared.id);
    }
    let mut resource = Resource::new(declared.kind, &declared.id.parent, &declared.id.name);
    for field in declared.kind.fields {
        resource.values[field.key] =
            declared.values.get(field.key).cloned().unwrap_or_else(|| declared.default(field));
    }
    let observed = Observed { resource, file: file.to_owned(), stored_file: file.to_owned(), row: json!({}) };
    assert!(state.resources.insert(declared.id.clone(), observed).is_none(), "{} exists", declared.id);
}

fn perform(state: &mut State, step: &Step<'_>, file: &ProjectFile) {
    let id = &step.resource.id;
    match step.action {
        Action::Create => {
            create(state, step.resource, &file.name);
            let parts =
                ["attachment", "router-subnet"].map(|kind| of_kind(&file.resources, kind, &id.name)).concat();
            for part in parts.into_iter().filter(|part| part.kind.parent == id.kind) {
                create(state, part, &file.name);
            }
        }
        Action::Update => {
            for change in &step.changes {
                state.resources.get_mut(id).unwrap().resource.values[change.field.key] = change.new.clone();
            }
        }
        Action::Delete => {
            state.resources.remove(id).unwrap();
            state.resources.retain(|_, child| child.resource.parent().as_ref() != Some(id));
            for (user_id, user) in &mut state.resources {
                if user.resource.references().iter().any(|(_, used)| used == id) {
                    assert_eq!(user_id.kind, "floating-ip", "{id} is deleted while {user_id} uses it");
                    user.resource.values["port"] = "".into();
                }
            }
        }
    }
}

/// Performs up to `limit` steps, and checks that each one's requests fit the API.
fn apply(file: &ProjectFile, before: &State, limit: usize) -> State {
    let plan = Plan::new(file, before, &options(true)).unwrap();
    let mut state = before.clone();
    let mut secrets = Secrets::new();
    for step in plan.steps.iter().take(limit) {
        for call in (Job { plan: &plan, step, secrets: &secrets }).calls().unwrap() {
            wire::encode(call.service.method(&call.method).unwrap().input(), &call.request).unwrap();
        }
        if step.action == Action::Create && step.resource.id.kind == "access-key" {
            secrets.insert(step.resource.id.name.clone(), Value::Null);
        }
        // An instance has two copies of a key during its rebuild. The model keeps one.
        let is_copy =
            |other: &Step<'_>| other.resource.id == step.resource.id && other.action == Action::Create;
        match step.action {
            Action::Create if step.resource.id.kind == "access-key" => {
                state.resources.remove(&step.resource.id);
                perform(&mut state, step, file);
            }
            Action::Delete if step.resource.id.kind == "access-key" && plan.steps.iter().any(is_copy) => {}
            _ => perform(&mut state, step, file),
        }
    }
    state
}

pub(super) fn deployed(file: &ProjectFile) -> State {
    apply(file, &State::default(), usize::MAX)
}

fn settings(state: &State) -> BTreeSet<String> {
    state.resources.iter().map(|(id, observed)| format!("{id} {}", observed.resource.values)).collect()
}

fn titles(tables: &str, state: &State, prunes: bool) -> Vec<String> {
    let file = file(tables);
    let plan = Plan::new(&file, state, &options(prunes)).unwrap();
    plan.steps.iter().map(|step| format!("{} {}", step.action.verb(), step.resource.id)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn interrupted_change_ends_like_a_new_project(
        first in prop::array::uniform9(0..3_usize),
        second in prop::array::uniform9(0..3_usize),
        limit in 0..40_usize,
    ) {
        let second = random_file(&second);
        let interrupted = apply(&second, &deployed(&random_file(&first)), limit);

        let finished = apply(&second, &interrupted, usize::MAX);

        prop_assert_eq!(settings(&finished), settings(&deployed(&second)));
        prop_assert!(Plan::new(&second, &finished, &options(true)).unwrap().steps.is_empty());
    }

    #[test]
    fn export_describes_the_same_project(choices in prop::array::uniform8(0..3_usize)) {
        let state = deployed(&random_file(&choices));

        let text = print("shop", &export::resources(&state)).text;

        let exported = parse::parse(Path::new("export.toml"), &text, &[]).unwrap();
        prop_assert_eq!(settings(&deployed(&exported)), settings(&state), "{}", text);
    }
}

#[test]
fn export_uses_shorthands() {
    let tables = "\n[network.a]\nsubnet = \"10.0.0.0/24\"\n\n[site.\"a.org\"]\nmember = \"10.0.0.5:80\"\n";

    let printed = print("shop", &export::resources(&deployed(&file(tables))));

    assert_eq!(printed.text, format!("name = \"shop\"\n{tables}"));
}

#[test]
fn only_own_resources_are_pruned_or_reset() {
    let mut state = deployed(&file("[network]\nown.nat = true\nmanual.nat = true\nother.nat = true"));
    for (observed, owner) in state.resources.values_mut().zip(["", "blog", "shop"]) {
        owner.clone_into(&mut observed.file);
    }

    assert!(titles("", &state, false).is_empty());
    assert_eq!(titles("", &state, true), ["delete network.own"]);
    assert_eq!(titles("[network]\nown = {}\nmanual = {}\nother = {}", &state, true), ["update network.own"]);
    let takeover = file("[network.other]\nnat = false");
    assert!(Plan::new(&takeover, &state, &options(false)).unwrap().ensure_no_other_owner().is_err());
}

#[test]
fn changed_user_data_needs_the_instance_named() {
    let state = deployed(&file(INSTANCE_WITH_KEY));
    let changed = file(&INSTANCE_WITH_KEY.replace("#!", "#! "));

    let plan = Plan::new(&changed, &state, &options(false)).unwrap();

    let error = ensure_losses_allowed(&plan, &["instance.b".to_owned()]).unwrap_err();
    assert!(error.0.ends_with("add: --allow-destroy instance.a"), "{error}");
    assert!(ensure_losses_allowed(&plan, &["instance.a".to_owned()]).is_ok());
}

#[test]
fn key_without_its_instance_is_replaced() {
    let state = apply(&file(INSTANCE_WITH_KEY), &State::default(), 1);

    let steps = titles(INSTANCE_WITH_KEY, &state, false);

    assert_eq!(steps, ["delete access-key.app/a", "create access-key.app/a", "create instance.a"]);
}

#[test]
fn instance_with_a_deleted_secret_is_rebuilt() {
    let mut state = deployed(&file(INSTANCE_WITH_KEY));
    for observed in state.resources.values_mut() {
        observed.row = json!({ "id": "new", "declared": { "notes": { "access-key.app/a": "old" } } });
    }

    let steps = titles(INSTANCE_WITH_KEY, &state, false);

    assert_eq!(steps, ["create access-key.app/a", "update instance.a", "delete access-key.app/a"]);
}

#[test]
fn adopted_resources_follow_the_file() {
    let mut state = deployed(&file("[network]\ndescribed.nat = true\nother.nat = true"));
    for observed in state.resources.values_mut() {
        observed.file.clear();
        observed.stored_file.clear();
        observed.row = json!({ "declared": {} });
    }
    let file = file("[network.described]");
    let adopting = Options { adopts: true, ..options(true) };

    let notes = Plan::new(&file, &state, &options(true)).unwrap().notes;
    takeover::claim(&mut state, &file, &adopting);
    let plan = Plan::new(&file, &state, &adopting).unwrap();

    assert_eq!(
        notes,
        ["this file did not create network.described, so it keeps nat = true; --adopt takes it over"]
    );
    let adopted: Vec<_> = plan.takeovers.iter().map(|observed| observed.resource.id.to_string()).collect();
    assert_eq!(adopted, ["network.described"]);
    let changed: Vec<_> = plan.steps.iter().map(|step| step.resource.id.to_string()).collect();
    assert_eq!(changed, adopted);
}

/// Returns the methods that a plan calls, each with the `admin_state_up` that it sets.
fn methods(file: &ProjectFile, state: &State) -> Vec<String> {
    let plan = Plan::new(file, state, &options(false)).unwrap();
    let mut methods = Vec::new();
    for step in &plan.steps {
        let job = Job { plan: &plan, step, secrets: &Secrets::new() };
        for call in job.calls().unwrap() {
            methods.push(match call.request["spec"]["admin_state_up"].as_bool() {
                Some(is_enabled) => format!("{} {is_enabled}", call.method),
                None => call.method,
            });
        }
    }
    methods
}

#[test]
fn listener_is_enabled_after_its_access_rules() {
    let listener = "[load-balancer.l]\n[listener.a]\nload-balancer = 'l'\nport = 80\n";
    let protected = file(&format!("{listener}access.x.allow = '10.0.0.0/8'\naccess.y.deny = '10.1.0.0/16'"));
    let without_listener = deployed(&file("[load-balancer.l]"));
    let interrupted = deployed(&file(&format!("{listener}enabled = false")));
    let serving = deployed(&file(listener));
    let rule = "CreateAccessRule";

    assert_eq!(
        methods(&protected, &without_listener),
        ["CreateListener false", rule, rule, "UpdateListener true"]
    );
    assert_eq!(
        methods(&protected, &interrupted),
        ["UpdateListener false", rule, rule, "UpdateListener true"]
    );
    assert_eq!(methods(&protected, &serving), [rule, rule]);
}
