//! The parts of a load balancer that make it a site, and the calls with which FiberLB assembles one.

use anyhow::Result;
use serde_json::{Value, json};

use super::{
    balancing::{LOAD_BALANCER, POOL},
    listener::{LISTENER, POLICY},
};
use crate::{
    calls::{Call, Job},
    field::Field,
    json::Json as _,
    plan::{Action, Plan},
    resource::{Id, Resource},
    state::Listing,
};

/// The policy of a site's listener on port 80.
pub(crate) const HTTPS_REDIRECT: &str = "to-https";
/// The policy that the key `site-redirect` stands for.
pub(crate) const SITE_REDIRECT: &str = "site-redirect";

/// The settings that a site holds for its listeners. Each is a load balancer's key and a listener's.
pub(crate) fn settings() -> impl Iterator<Item = (&'static Field, &'static Field)> {
    let own = LOAD_BALANCER.fields.iter().filter(|field| field.path.is_empty());
    own.filter_map(|field| Some((field, LISTENER.field(field.key.strip_prefix("site-")?)?)))
}

fn decode(field: &Field, value: &Value) -> Value {
    if value.is_null() { Value::Null } else { field.decode(value, &|_| String::new()) }
}

/// Adds a site's settings to the row of its load balancer. They are unknown if its listeners hold them.
pub(super) fn read_settings(row: &mut Value) {
    let stored = row["site"]["settings"].clone();
    for (own, field) in settings().filter(|_| stored.is_object()) {
        let value = Some(decode(field, &stored[field.path])).filter(|value| !value.is_null());
        let value = value.unwrap_or_else(|| own.default_value(&LOAD_BALANCER));
        // A site that began with a listener's timeouts keeps them.
        if own.key.starts_with("site-timeout") && value == field.default_value(&LISTENER) {
            row["defaults"][own.key] = value.clone();
        }
        row["extra"][own.key] = value;
    }
}

/// Makes a site's settings the defaults of its listeners.
pub(super) fn inherit_defaults(rows: &mut [Value], listing: &Listing) {
    for row in rows.iter_mut().filter(|row| !row["host_names"].items().is_empty()) {
        let balancer = listing.get(&row["load_balancer_id"]);
        if !balancer["site"].is_object() {
            continue;
        }
        let is_named = |row: &Value, port: u16| row["name"] == format!("{}-{port}", balancer["name"].text());
        let is_standard = is_named(row, 443) || is_named(row, 80);
        let mut siblings = listing.of_kind(LISTENER.name).iter();
        let main = if is_standard { None } else { siblings.find(|sibling| is_named(sibling, 443)) };
        for (_, field) in settings() {
            let stored = balancer["site"]["settings"].get(field.path).filter(|value| !value.is_null());
            let Some(inherited) = stored.or_else(|| main?.get(field.path)) else { continue };
            // An added listener may be older than the site's setting.
            if is_standard || decode(field, &row[field.path]) != field.default_value(&LISTENER) {
                row["defaults"][field.key] = decode(field, inherited);
            }
        }
    }
}

fn created<'a>(plan: &Plan<'a>, id: &Id) -> Option<&'a Resource> {
    let mut creations = plan.steps.iter().filter(|step| step.action == Action::Create);
    creations.find(|step| step.resource.id == *id).map(|step| step.resource)
}

/// Returns the parts that `CreateSite` makes with a load balancer. Empty: the plan creates no such site.
fn assembled_parts(plan: &Plan<'_>, name: &str) -> Vec<Id> {
    let is_site = created(plan, &Id::new(LOAD_BALANCER.name, name)).is_some_and(|balancer| {
        let values = &balancer.values;
        !values["site-host"].items().is_empty()
            && !values["site-certificate"].text().is_empty()
            && values["subnet"].text().is_empty()
            && values["enabled"] != false
    });
    let is_listener = |id: &Id, port: u16, protocol: &str| {
        created(plan, id).is_some_and(|listener| {
            let values = &listener.values;
            let is_default = values["protocol"].is_null() && protocol == "http";
            values["load-balancer"] == name
                && values["pool"] == name
                && values["port"] == port
                && (is_default || values["protocol"] == protocol)
        })
    };
    let pool = Id::new(POOL.name, name);
    let https = Id::new(LISTENER.name, &format!("{name}-443"));
    let has_pool = created(plan, &pool).is_some_and(|pool| pool.values["load-balancer"] == name);
    if !is_site || !has_pool || !is_listener(&https, 443, "https") {
        return Vec::new();
    }
    let http = Id::new(LISTENER.name, &format!("{name}-80"));
    let redirect = Id::child(POLICY.name, &http.name, HTTPS_REDIRECT);
    if is_listener(&http, 80, "http") && created(plan, &redirect).is_some() {
        return vec![pool, https, http, redirect];
    }
    vec![pool, https]
}

/// Turns the creation of a pool, a listener or a policy into an update, if it was created with its site.
pub(super) fn complete_part(job: &Job<'_>, mut call: Call) -> Call {
    let resource = job.step.resource;
    let owner = resource.parent().and_then(|parent| job.plan.file.resources.get(&parent)).unwrap_or(resource);
    let balancer = owner.values["load-balancer"].text();
    if job.step.action != Action::Create || !assembled_parts(job.plan, balancer).contains(&resource.id) {
        return call;
    }
    call.method = format!("Update{}", resource.kind.noun);
    call.request[resource.kind.selector] = job.name().into();
    remove(&mut call.request, "load_balancer");
    if resource.id.kind == LISTENER.name {
        remove(&mut call.request["spec"], "protocol");
        remove(&mut call.request["spec"], "protocol_port");
    }
    call
}

fn remove(object: &mut Value, key: &str) -> Value {
    object.as_object_mut().and_then(|object| object.remove(key)).unwrap_or_default()
}

pub(super) fn balancer_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.standard_call()?;
    if job.step.action == Action::Delete {
        return Ok(vec![call]);
    }
    let mut definition = json!({});
    for (own, field) in settings().filter(|(own, _)| job.sets(own.key)) {
        definition["settings"][field.path] = field.encode(&job.value(own.key))?;
    }
    if job.sets(SITE_REDIRECT) {
        definition["redirect_prefix"] = job.value(SITE_REDIRECT);
    }
    let spec = &mut call.request["spec"];
    let parts = assembled_parts(job.plan, job.name());
    let is_assembled = !parts.is_empty();
    if is_assembled || job.row()["site"].is_object() {
        move_site_fields(job, spec, &mut definition);
    }
    if job.value("replace-dns-records") == true {
        for spec in [&mut definition, spec].into_iter().filter(|spec| has_fields(spec)) {
            spec["replace_dns_records"] = true.into();
        }
    }

    let mut calls = Vec::new();
    let name = json!(job.name());
    if is_assembled {
        definition["name"] = remove(&mut call.request["spec"], "name");
        definition["https_only"] = parts.iter().all(|part| part.kind != POLICY.name).into();
        calls.push(job.call("CreateSite", json!({ "spec": definition.take() })));
        call.method = "UpdateLoadBalancer".to_owned();
        call.request["load_balancer"] = name.clone();
    }
    calls.extend(has_fields(&call.request["spec"]).then_some(call));
    if has_fields(&definition) {
        calls.push(job.call("UpdateSite", json!({ "load_balancer": name, "spec": definition })));
    }
    Ok(calls)
}

fn has_fields(spec: &Value) -> bool {
    spec.entries().iter().any(|(_, value)| !value.is_null())
}

/// Moves what belongs to a site from a load balancer's spec to the site's definition.
fn move_site_fields(job: &Job<'_>, spec: &mut Value, definition: &mut Value) {
    for (name, value) in remove(spec, "site").entries() {
        definition[name] = value.clone();
    }
    // FiberLB would otherwise give a new host name a DNS name.
    if job.sets("site-host") {
        definition["dns_names"] = job.value("site-dns-name");
    }
    for name in ["vip_address", "address_pool"] {
        definition[name] = remove(spec, name);
    }
    if job.step.action == Action::Update && definition["address_pool"] == "" && !job.sets("address") {
        definition["vip_address"] = job.step.resource.values["address"].text().into();
    }
}
