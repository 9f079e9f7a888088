//! Reduces a project to the shortest file that describes it.
//!
//! A shorthand is used only if it expands to exactly the resources that it replaces.

use std::collections::BTreeSet;

use anyhow::Result;
use photon_runtime::output::{Output, line, remark};
use serde_json::json;

use crate::{
    cloud::Cloud,
    inventory,
    json::Json as _,
    kinds::{
        app,
        balancing::{LOAD_BALANCER, SITE},
        firewall::{DEFAULT_INGRESS, EGRESS, RULE},
        site,
    },
    print,
    read::{self, Depth},
    resource::{Id, Resource, Resources, of_kind},
    shorthand::expand_one,
    state::{Observed, State, note},
};

/// Prints the project as a file.
pub async fn export(name: Option<String>, cloud: &Cloud, output: Output) -> Result<()> {
    let listing = read::read(cloud, Depth::Complete(None)).await?;
    let state = State::new(&listing)?;
    let files: BTreeSet<_> =
        state.resources.values().map(|observed| &observed.file).filter(|file| !file.is_empty()).collect();
    let only_file = files.first().copied().filter(|_| files.len() == 1);
    let name = name.as_ref().or(only_file).unwrap_or(&cloud.project.name);
    let printed = print::print(name, &resources(&state));
    match output {
        Output::Table => line(printed.text.trim_end())?,
        Output::Json => line(&format!(
            "{:#}",
            serde_json::json!({ "text": printed.text, "missing_files": printed.missing_files })
        ))?,
    }
    for row in inventory::undescribed(&listing) {
        remark(&format!("warning: a project file cannot describe {} {}", row.kind, row.name));
    }
    for (id, observed) in state.resources.iter().filter(|(id, _)| id.kind == "instance") {
        for key in ["image", "user-data"].into_iter().filter(|key| observed.resource.values[key].is_null()) {
            remark(&format!("warning: the {key} of {id} is unknown"));
        }
        if observed.resource.values["tag"].get(app::TAG).is_some() {
            remark(&format!("warning: the secrets and registries of app.{} are not exported", id.name));
        }
    }
    if !printed.missing_files.is_empty() {
        remark(&format!("Put these beside the file before you use it: {}", printed.missing_files.join(", ")));
    }
    Ok(())
}

pub(crate) fn resources(state: &State) -> Resources {
    let mut resources = Resources::new();
    let is_lasting =
        |observed: &&Observed| observed.row["state"] != "deleting" && observed.row["is_orphaned"] != true;
    for observed in state.resources.values().filter(is_lasting) {
        let mut resource = without_defaults(observed);
        if resource.id.kind == "access-key" {
            resource.id.name.truncate(resource.id.name.find('/').unwrap_or(usize::MAX));
        }
        if resource.id.kind == "instance" {
            resources.extend(app::extract(&mut resource).map(|app| (app.id.clone(), app)));
        }
        resources.entry(resource.id.clone()).or_insert(resource);
    }
    let plain = resources.clone();
    for resource in plain.values() {
        let candidates = match resource.id.kind {
            "network" => vec![network(resource, &plain)],
            "load-balancer" => balancer(resource, &plain),
            "security-group" => {
                shorten_group(resource, &mut resources);
                continue;
            }
            _ => continue,
        };
        if let Some((candidate, parts)) =
            candidates.into_iter().find_map(|candidate| verify(candidate, &plain, state))
        {
            for replaced in parts.iter().chain([resource]) {
                resources.remove(&replaced.id);
            }
            resources.insert(candidate.id.clone(), candidate);
        }
    }
    resources
}

fn without_defaults(observed: &Observed) -> Resource {
    let mut resource = observed.resource.clone();
    for field in resource.kind.fields {
        let is_assigned =
            field.is_noted && !field.read.is_empty() && note(&observed.row, field.key).text().is_empty();
        if is_assigned || resource.values[field.key] == observed.default(field, &observed.resource) {
            resource.take(field.key);
        }
    }
    // The cloud returns neither, but a new resource needs them. Only their paths are printed.
    match resource.id.kind {
        "image" => resource.values["file"] = "unknown".into(),
        "certificate" if resource.values["certificate"].is_string() => {
            resource.values["key"] = "unknown".into()
        }
        // A viewer's export must not leave a rule without its login.
        _ if !observed.row["users"].items().is_empty() => resource.values["htpasswd"] = "unknown".into(),
        _ => {}
    }
    resource
}

fn verify(candidate: Resource, plain: &Resources, state: &State) -> Option<(Resource, Vec<Resource>)> {
    let (whole, parts) = expand_one(candidate.clone(), plain).ok()?;
    let is_same = |expanded: &Resource| {
        let Some(actual) = plain.get(&expanded.id) else { return false };
        actual.kind.fields.iter().all(|field| {
            // A listener leaves out what it inherits, and an older site's own settings are unknown.
            let is_setting = site::settings().any(|(own, other)| [own.key, other.key].contains(&field.key));
            if let Some(value) = expanded.values.get(field.key).filter(|_| is_setting) {
                let current = state.resources[&expanded.id].resource.values.get(field.key);
                return current.is_none_or(|current| current == value);
            }
            let value = |resource: &Resource| {
                resource.values.get(field.key).cloned().unwrap_or_else(|| resource.default(field))
            };
            if field.key == "position" { value(actual) == 1 } else { value(actual) == value(expanded) }
        })
    };
    (is_same(&whole) && parts.iter().all(is_same)).then_some((candidate, parts))
}

fn network(network: &Resource, plain: &Resources) -> Resource {
    let mut subnets = of_kind(plain, "subnet", "");
    subnets.retain(|subnet| subnet.values["network"] == network.id.name);
    let mut candidate = network.clone();
    if !subnets.is_empty() {
        candidate.values["subnet"] = subnets.iter().map(|subnet| subnet.values["cidr"].clone()).collect();
    }
    candidate
}

/// Returns the shorthands that may describe a load balancer, shortest first.
fn balancer(balancer: &Resource, plain: &Resources) -> Vec<Resource> {
    let name = &balancer.id.name;
    let mut listeners = of_kind(plain, "listener", "");
    listeners.retain(|listener| listener.values["load-balancer"] == *name);
    let is_site = balancer.values["site-host"].is_array();
    let mut candidate = Resource::new(if is_site { &SITE } else { &LOAD_BALANCER }, "", name);
    for source in listeners.iter().copied().chain(plain.get(&Id::new("pool", name))).chain([balancer]) {
        for (_, field) in candidate.kind.keys().into_iter().filter(|(kind, _)| kind.name == source.id.kind) {
            if let Some(value) = source.values.get(field.key) {
                candidate.values[field.key] = value.clone();
            }
        }
    }
    if is_site {
        candidate.take("replace-forwarded-headers");
        let settings = site::settings().map(|(_, field)| field.key);
        for key in ["host", "certificate", "dns-name", "redirect"].into_iter().chain(settings) {
            let value = balancer.values.get(format!("site-{key}"));
            if let Some(value) = value.filter(|value| key != "host" || **value != json!([name])) {
                candidate.values[key] = value.clone();
            }
        }
        if listeners.iter().all(|listener| listener.values["port"] != 80) {
            candidate.values["https-only"] = true.into();
        }
    } else if !listeners.is_empty() {
        let port = |listener: &&Resource| match listener.values["protocol"].as_str() {
            Some(protocol) => format!("{}/{protocol}", listener.values["port"]),
            None => listener.values["port"].to_string(),
        };
        candidate.values["listen"] = listeners.iter().map(port).collect();
    }
    let mut shorter = candidate.clone();
    shorter.take(if is_site { "certificate" } else { "protocol" });
    vec![shorter, candidate]
}

fn shorten_group(group: &Resource, resources: &mut Resources) {
    let name = &group.id.name;
    let rule = |text: &str| Id::child(RULE.name, name, text);
    let mut implied = EGRESS.to_vec();
    if name == "default" {
        implied.extend(DEFAULT_INGRESS);
    } else if !EGRESS.iter().all(|text| resources.contains_key(&rule(text))) {
        implied.clear();
        resources.entry(group.id.clone()).and_modify(|group| group.values["no-egress"] = true.into());
    }
    for text in implied {
        resources.remove(&rule(text));
    }
    let texts: Vec<_> = of_kind(resources, RULE.name, name).iter().map(|rule| rule.id.name.clone()).collect();
    for text in &texts {
        let short = text.trim_end_matches(" ipv4").trim_end_matches(" ipv6").trim_end_matches(" from all");
        let Ok(expanded) = (RULE.names)(name, short) else { continue };
        if expanded.iter().all(|text| resources.contains_key(&rule(text))) {
            for text in expanded {
                resources.remove(&rule(&text));
            }
            resources.insert(rule(short), Resource::new(&RULE, name, short));
        }
    }
    if name == "default" && texts.is_empty() && group.values == json!({}) {
        resources.remove(&group.id);
    }
}
