//! Expands the keys that stand for several resources, as the commands' options do.

use std::{collections::BTreeSet, mem};

use anyhow::{Context as _, Error, Result, ensure};
use fiberlb_proto::v1::PoolSpec;
use photon_client::syntax::{
    balancer,
    network::default_subnet_name,
    port::{self, Protocol},
    target::Target,
};
use serde_json::{Value, json};

use crate::{
    json::Json as _,
    kinds::{
        Kind,
        access::{CERTIFICATE, LISTENER_RULE, SITE_RULE},
        app,
        balancing::{LOAD_BALANCER, MEMBER, POOL},
        firewall::{EGRESS, RULE},
        listener::{LISTENER, POLICY, is_web},
        network::SUBNET,
        site::{self, HTTPS_REDIRECT},
        storage::{instance_key, keys_in_user_data},
    },
    resource::{Id, Mistakes, Resource, Resources, of_kind, suggestion},
    syntax,
    wire::Service::FiberLb,
};

pub(crate) fn expand(resources: &mut Resources) -> Mistakes {
    let mut mistakes = Vec::new();
    let declared = mem::take(resources);
    let mut generated = Vec::new();
    for resource in declared.values() {
        match expand_one(resource.clone(), &declared) {
            Ok((mut expanded, mut parts)) => {
                for part in parts.iter_mut().chain([&mut expanded]) {
                    part.renamed_from = earlier_name(part, resource).unwrap_or_default();
                }
                let resource = expanded;
                generated.extend(parts);
                if let Some(other) = resources.insert(resource.id.clone(), resource) {
                    mistakes.push((other.line, format!("{} is declared as a site too", other.id)));
                }
            }
            Err(error) => mistakes.push((resource.line, format!("{}: {error:#}", resource.id))),
        }
    }
    // A table of the same name adds to a generated resource.
    for mut part in generated {
        match resources.get_mut(&part.id) {
            Some(explicit) => {
                part.values.put("", explicit.values.take());
                explicit.values = part.values;
                if explicit.renamed_from.is_empty() {
                    explicit.renamed_from = part.renamed_from;
                }
            }
            None => drop(resources.insert(part.id.clone(), part)),
        }
    }
    number_policies(resources);
    apply_sites(resources, &mut mistakes);
    copy_keys(resources, &mut mistakes);
    mistakes
}

/// The resources that are named after a shorthand are renamed with it.
fn earlier_name(part: &Resource, whole: &Resource) -> Option<String> {
    let suffix = part.id.name.strip_prefix(&whole.id.name)?;
    (part.kind.is_renamable() && !whole.renamed_from.is_empty())
        .then(|| format!("{}{suffix}", whole.renamed_from))
}

/// Returns the resource without its shorthands, and the resources that they stand for.
pub(crate) fn expand_one(mut resource: Resource, declared: &Resources) -> Result<(Resource, Vec<Resource>)> {
    let name = resource.id.name.clone();
    let mut parts = Vec::new();
    match resource.id.kind {
        "network" => {
            for (index, cidr) in resource.take("subnet").texts().into_iter().enumerate() {
                let subnet = if index == 0 { name.clone() } else { default_subnet_name(&name, cidr) };
                parts.push(resource.derive(&SUBNET, "", &subnet, json!({ "network": name, "cidr": cidr })));
            }
        }
        "security-group" => {
            let has_egress = resource.take("no-egress") != true;
            ensure!(
                has_egress || name != "default",
                "the group default keeps its egress rules; use another group"
            );
            for rule in EGRESS.iter().filter(|_| has_egress) {
                parts.push(Resource { is_implied: true, ..resource.derive(&RULE, &name, rule, json!({})) });
            }
        }
        "load-balancer" => parts = expand_balancer(&mut resource, declared)?,
        "app" => parts = app::expand(&mut resource, declared)?,
        "site" => return expand_site(resource, declared),
        _ => {}
    }
    Ok((resource, parts))
}

/// Removes and returns the values that a shorthand passes on to a resource of `kind`.
fn take_values(resource: &mut Resource, kind: &Kind) -> Value {
    let mut values = json!({});
    for (_, field) in resource.kind.keys().into_iter().filter(|(owner, _)| owner.name == kind.name) {
        if resource.values.get(field.key).is_some() {
            values[field.key] = resource.take(field.key);
        }
    }
    values
}

fn expand_balancer(balancer: &mut Resource, declared: &Resources) -> Result<Vec<Resource>> {
    let name = balancer.id.name.clone();
    let listen = balancer.take("listen");
    let ports =
        listen.texts().into_iter().map(port::port).collect::<Result<Vec<_>, _>>().map_err(Error::msg)?;
    port::ensure_unique(&ports.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    let certificate = balancer.take("certificate");
    let pool_values = take_values(balancer, &POOL);
    let listener_values = take_values(balancer, &LISTENER);
    if ports.is_empty() {
        let is_bare = certificate.is_null() && pool_values == json!({}) && listener_values == json!({});
        ensure!(is_bare, "the keys of its pool and listeners need the key listen");
        return Ok(Vec::new());
    }

    let mut parts = Vec::new();
    let pool = PoolSpec { name: Some(name.clone()), ..PoolSpec::default() };
    for spec in balancer::pool_specs(pool, None, &ports) {
        let protocol = FiberLb.json("PoolSpec", &spec)?["protocol"].take();
        let mut pool =
            balancer.derive(&POOL, "", spec.name(), json!({ "load-balancer": name, "protocol": protocol }));
        for (key, value) in pool_values.entries() {
            if spec.name() == name || !(key.ends_with("protocol") || key.starts_with("tls")) {
                pool.values[key] = value.clone();
            }
        }
        parts.push(pool);
        for member in of_kind(declared, MEMBER.name, &name).into_iter().filter(|_| spec.name() != name) {
            parts.push(member.derive(&MEMBER, spec.name(), &member.id.name, member.values.clone()));
        }
    }

    let has_certificate = certificate.is_string();
    let has_https = ports.iter().any(|port| port.protocol_or_default(has_certificate) == Protocol::Https);
    ensure!(
        has_https || !has_certificate,
        "the key certificate needs an HTTPS port in the key listen, such as 443"
    );
    ensure!(has_certificate || !has_https, "an HTTPS port needs the key certificate");
    for port in &ports {
        let mut spec = balancer::listener_spec(*port, &name, &ports);
        spec.protocol = Protocol::to_proto(Some(port.protocol_or_default(has_certificate)));
        let protocol = FiberLb.json("ListenerSpec", &spec)?["protocol"].take();
        let mut values = json!({
            "load-balancer": name,
            "port": spec.protocol_port,
            "protocol": protocol,
            "pool": spec.default_pool,
        });
        if protocol == "https" {
            values["certificate"] = certificate.clone();
        }
        for (key, value) in listener_values.entries() {
            let needs_tls = key == "sni-certificate"
                || LISTENER.field(key).is_some_and(|field| field.path.starts_with("tls."));
            ensure!(!needs_tls || !certificate.is_null(), "{key} needs a certificate");
            if protocol == "https" || !(needs_tls || (protocol == "udp" && key == "access-log")) {
                values[key] = value.clone();
            }
        }
        parts.push(balancer.derive(&LISTENER, "", spec.name(), values));
    }
    Ok(parts)
}

fn expand_site(mut site: Resource, declared: &Resources) -> Result<(Resource, Vec<Resource>)> {
    let name = site.id.name.clone();
    let has_http = site.take("https-only") != true;
    let hosts = site.values.get("host").cloned().unwrap_or_else(|| json!([syntax::host(&name)]));
    ensure!(!hosts.items().is_empty(), "a site needs a host name");
    let mut parts = Vec::new();
    if site.values["certificate"].is_null() {
        site.values["certificate"] = name.as_str().into();
        let table = declared.get(&Id::new(CERTIFICATE.name, &name));
        if table.is_none_or(|table| table.values["certificate"].is_null()) {
            parts.push(site.derive(&CERTIFICATE, "", &name, json!({ "acme": hosts })));
        }
    }
    let mut values = json!({
        "listen": if has_http { &["443", "80"][..] } else { &["443"] },
        "host": hosts,
        "site-host": hosts,
        "site-certificate": site.values["certificate"],
        "replace-forwarded-headers": true,
    });
    if site.values["dns-name"].is_array() {
        values["site-dns-name"] = site.take("dns-name");
    }
    if site.values["check"] == "grpc" {
        values["protocol"] = "h2".into();
    }
    if site.values["redirect"].is_string() {
        values["site-redirect"] = site.take("redirect");
    }
    let mut members = of_kind(declared, MEMBER.name, &name).into_iter();
    if members.any(|member| Target::parse(&member.id.name).is_ok_and(|target| target.bucket().is_some())) {
        values["compression"] = true.into();
    }
    values.put("", site.values.clone());
    for (own, field) in site::settings() {
        if let Some(value) = values.get(field.key).cloned() {
            values[own.key] = value;
        }
    }
    let mut balancer = site.derive(&LOAD_BALANCER, "", &name, values);
    for (key, original) in
        [("site-host", "host"), ("site-certificate", "certificate"), ("site-dns-name", "dns-name")]
    {
        balancer.key_lines.insert(key, site.line_of(original));
    }
    parts.extend(expand_balancer(&mut balancer, declared)?);
    if has_http {
        let values = json!({ "to-prefix": "https://{host}", "code": 308 });
        parts.push(site.derive(&POLICY, &format!("{name}-80"), HTTPS_REDIRECT, values));
    }
    Ok((balancer, parts))
}

/// A site's redirect has no position yet, and comes first.
fn number_policies(resources: &mut Resources) {
    let mut policies: Vec<_> =
        resources.values_mut().filter(|resource| resource.kind.noun == POLICY.noun).collect();
    for siblings in policies.chunk_by_mut(|a, b| a.parent() == b.parent()) {
        siblings.sort_by_key(|policy| policy.values["position"].number());
        for (index, policy) in siblings.iter_mut().enumerate() {
            policy.values["position"] = (index + 1).into();
        }
    }
}

/// Gives a site's listeners what they inherit. Without a site, each listener gets its load balancer's rules.
fn apply_sites(resources: &mut Resources, mistakes: &mut Mistakes) {
    let before = resources.clone();
    let mut listeners = of_kind(&before, LISTENER.name, "");
    listeners.retain(|listener| is_web(listener));
    for balancer in of_kind(&before, LOAD_BALANCER.name, "") {
        let own: Vec<_> = listeners
            .iter()
            .filter(|listener| listener.values["load-balancer"] == balancer.id.name)
            .collect();
        let is_site = !balancer.values["site-host"].items().is_empty();
        for listener in &own {
            let name = &listener.id.name;
            if !is_site {
                for rule in of_kind(&before, SITE_RULE.name, &balancer.id.name) {
                    resources.remove(&rule.id);
                    let id = Id::child(LISTENER_RULE.name, name, &rule.id.name);
                    if let Some(other) =
                        resources.insert(id.clone(), Resource { kind: &LISTENER_RULE, id, ..rule.clone() })
                    {
                        mistakes.push((other.line, format!("{} is declared twice", other.id)));
                    }
                }
                continue;
            }
            let mut values = json!({ "host": balancer.values["site-host"] });
            if listener.values["protocol"] == "https" && balancer.values["site-certificate"].is_string() {
                values["certificate"] = balancer.values["site-certificate"].clone();
            }
            values.put("", listener.values.clone());
            resources.entry(listener.id.clone()).and_modify(|listener| listener.values = values);
            // FiberLB would report such a rule as the site's.
            for rule in of_kind(&before, LISTENER_RULE.name, name) {
                let copy = |listener: &Resource| {
                    before.get(&Id::child(rule.id.kind, &listener.id.name, &rule.id.name))
                };
                if own.iter().all(|listener| copy(listener).is_some_and(|copy| copy.values == rule.values)) {
                    mistakes.push((
                        rule.line,
                        format!("{} covers the whole site; declare it in the site", rule.id),
                    ));
                }
            }
        }
    }
}

/// Replaces each key that user data refers to with a copy per instance.
fn copy_keys(resources: &mut Resources, mistakes: &mut Mistakes) {
    let mut copies = Vec::new();
    let mut unneeded = BTreeSet::new();
    for instance in of_kind(resources, "instance", "") {
        for name in keys_in_user_data(instance) {
            let key = resources.get(&Id::new("access-key", name)).with_context(|| {
                let known: Vec<_> =
                    of_kind(resources, "access-key", "").iter().map(|key| key.id.name.as_str()).collect();
                format!("user-data: this file has no access-key {name:?}{}", suggestion(name, &known))
            });
            match key {
                Ok(key) => {
                    let mut copy =
                        key.derive(key.kind, "", &instance_key(name, &instance.id.name), key.values.clone());
                    unneeded.extend(copy.take("secret-file").is_null().then(|| key.id.clone()));
                    copies.push((copy.id.clone(), copy));
                }
                Err(error) => mistakes.push((instance.line_of("user-data"), error.to_string())),
            }
        }
    }
    resources.retain(|id, _| !unneeded.contains(id));
    resources.extend(copies);
}
