//! Listeners and their policies.

use anyhow::{Context as _, Error, Result};
use photon_client::syntax::condition;
use serde_json::{Value, json};

use super::{
    DESCRIPTION, ENABLED, FILE_MARK, Kind, TAGS,
    access::{LISTENER_RULE, site_listener},
    balancing::{BALANCER, TLS_CIPHERS, TLS_VERSIONS, marked},
    kind, site,
};
use crate::{
    calls::{Call, Job},
    field::{Field, Shape, extra, field},
    json::Json as _,
    plan::{Action, Plan},
    resource::{Id, Resource},
    syntax::{self, HOST, MILLISECONDS, SECONDS, SIZE, Syntax},
    wire::Service::FiberLb,
};

const REQUEST_HEADERS: Field = field("request-header", "rewrite.request_headers").syntax(&HEADER).bundled();
const RESPONSE_HEADERS: Field =
    field("response-header", "rewrite.response_headers").syntax(&HEADER).bundled();
const STRIP_PREFIX: Field = field("strip-prefix", "rewrite.strip_path_prefix").bundled();

pub(crate) static LISTENER: Kind = Kind {
    is_exclusive: true,
    fields: &[
        BALANCER,
        field("port", "protocol_port").kept().fixed(),
        field("protocol", "protocol").or("http").always_sent().fixed(),
        field("pool", "default_pool").names("pool", "default_pool_id"),
        field("host", "host_names").syntax(&HOST).following(),
        field("certificate", "default_certificate")
            .names("certificate", "default_certificate_id")
            .following(),
        field("sni-certificate", "sni_certificates").names("certificate", "sni_certificate_ids").following(),
        field("access-log", "access_log").following(),
        field("compression", "compression").following(),
        field("allow", "allowed_cidrs"),
        field("connection-limit", "connection_limit"),
        field("client-request-limit", "client_request_limit"),
        field("client-connection-limit", "client_connection_limit"),
        field("request-body-limit", "request_body_limit").syntax(&SIZE).or("0").following(),
        field("timeout-client-data", "timeout_client_data_ms").syntax(&MILLISECONDS).or("50s").following(),
        field("timeout-client-pause", "timeout_client_pause_ms").syntax(&MILLISECONDS).or("0").following(),
        field("timeout-member-connect", "timeout_member_connect_ms")
            .syntax(&MILLISECONDS)
            .or("5s")
            .following(),
        field("timeout-member-data", "timeout_member_data_ms").syntax(&MILLISECONDS).or("50s").following(),
        field("timeout-tunnel", "timeout_tunnel_ms").syntax(&MILLISECONDS).or("1h").following(),
        field("abort-on-close", "abort_on_close"),
        field("kernel-path", "kernel_path").or("none"),
        field("proxy-protocol-from", "proxy_protocol_from"),
        field("trusted-proxy", "trusted_proxies").following(),
        field("replace-forwarded-headers", "replace_forwarded_headers").following(),
        field("x-forwarded-for", "insert_headers.x_forwarded_for").or("true"),
        field("x-forwarded-port", "insert_headers.x_forwarded_port").or("true"),
        field("x-forwarded-proto", "insert_headers.x_forwarded_proto").or("true"),
        REQUEST_HEADERS,
        RESPONSE_HEADERS,
        STRIP_PREFIX,
        field("client-authentication", "tls.client_authentication").or("none"),
        field("client-ca", "tls.client_ca").names("certificate", "tls.client_ca_id"),
        field("client-crl", "tls.client_crl").names("certificate", "tls.client_crl_id"),
        field("client-certificate-header", "tls.client_certificate_headers"),
        field("hsts-max-age", "tls.hsts_max_age_s").syntax(&MAX_AGE).or("off"),
        field("hsts-include-subdomains", "tls.hsts_include_subdomains"),
        field("hsts-preload", "tls.hsts_preload"),
        field("tls-alpn", "tls.alpn_protocols").or("h2,http/1.1").ordered(),
        TLS_VERSIONS,
        TLS_CIPHERS,
        ENABLED,
        TAGS,
        DESCRIPTION,
    ],
    default: listener_default,
    rows: |rows, listing| {
        site::inherit_defaults(rows, listing);
        Ok(())
    },
    calls: |job| {
        let mut call = with_whole_rewrite(job)?;
        if job.sets("trusted-proxy") && job.value("replace-forwarded-headers") == true {
            call.request["spec"]["replace_forwarded_headers"] = true.into();
        }
        let may_start = job.step.action == Action::Create || job.sets("enabled");
        if may_start && last_new_rule(job.plan, job.name()).is_some() {
            call.request["spec"][ENABLED.path] = false.into();
        }
        Ok(vec![site::complete_part(job, call)])
    },
    ..kind("listener", FiberLb, "Listener", "listener")
};

/// A listener stays disabled until this access rule exists, so that it serves nothing unprotected.
fn last_new_rule<'a>(plan: &'a Plan<'_>, listener: &str) -> Option<&'a Id> {
    let creations = plan.steps.iter().filter(|step| step.action == Action::Create);
    let mut ids = creations.map(|step| &step.resource.id);
    ids.rfind(|id| id.kind == LISTENER_RULE.name && id.parent == listener)
}

/// Returns the call that enables a listener which has waited for the access rule of this step.
pub(super) fn enable_after_rule(job: &Job<'_>) -> Option<Call> {
    let plan = job.plan;
    if job.step.action != Action::Create || *last_new_rule(plan, job.parent())? != job.step.resource.id {
        return None;
    }
    let id = job.step.resource.parent()?;
    let desired = plan.file.resources.get(&id)?.values[ENABLED.key].as_bool();
    let is_new = plan.steps.iter().any(|step| step.action == Action::Create && step.resource.id == id);
    let is_waiting = match plan.state.resources.get(&id).filter(|_| !is_new) {
        Some(current) if current.resource.values[ENABLED.key] == true => false,
        Some(current) => desired.unwrap_or(current.file == plan.file.name),
        None => desired.unwrap_or(true),
    };
    let request = json!({ "listener": id.name, "spec": { ENABLED.path: true } });
    is_waiting.then(|| job.call("UpdateListener", request))
}

/// Whether a listener reads HTTP requests.
pub(crate) fn is_web(listener: &Resource) -> bool {
    ["", "http", "https"].contains(&listener.values["protocol"].text())
}

fn listener_default(listener: &Resource, key: &str) -> Option<Value> {
    let values = &listener.values;
    match key {
        "protocol" if !values["certificate"].text().is_empty() => Some("https".into()),
        "replace-forwarded-headers" => Some((!values["trusted-proxy"].items().is_empty()).into()),
        "timeout-tunnel" if !is_web(listener) => Some("0".into()),
        "timeout-tunnel" => {
            let member_ms = (MILLISECONDS.parse)(values["timeout-member-data"].as_str()?).ok()?.number();
            Some(syntax::time(member_ms.max(3_600_000)).into())
        }
        _ => None,
    }
}

/// An update would otherwise merge the rewrite into the current one.
fn with_whole_rewrite(job: &Job<'_>) -> Result<Call> {
    let mut call = job.standard_call()?;
    if job.step.action == Action::Update && !call.request["spec"]["rewrite"].is_null() {
        call.request["spec"]["clear_rewrite"] = true.into();
    }
    Ok(call)
}

const MAX_AGE: Syntax = Syntax {
    example: "365d",
    parse: |text| if text == "off" { Ok(json!(-1)) } else { (SECONDS.parse)(text) },
    format: |seconds| if seconds.is_u64() { (SECONDS.format)(seconds) } else { "off".to_owned() },
};

const HEADER: Syntax = Syntax {
    example: "X-Frame-Options: DENY",
    parse: |text| match text.split_once(':') {
        Some((name, value)) => Ok(json!({ "name": name.trim(), "value": value.trim() })),
        None => {
            Ok(json!({ "name": text.strip_prefix('-').context("expected \"NAME: VALUE\" or \"-NAME\"")? }))
        }
    },
    format: |rule| match rule["value"].as_str() {
        Some(value) => format!("{}: {value}", rule["name"].text()),
        None => format!("-{}", rule["name"].text()),
    },
};

const POLICY_FIELDS: &[Field] = &[
    field("position", "position").following().hidden(),
    field("if", "rules").syntax(&CONDITION).or("path starts with /").always_sent(),
    field("to-pool", "weighted_pools").syntax(&SHARE).read("shares").following(),
    field("to-url", "redirect_url"),
    field("to-prefix", "redirect_prefix"),
    field("code", "redirect_http_code").read("").or("302"),
    extra("reject", Shape::Flag, "Respond with 403."),
    REQUEST_HEADERS,
    RESPONSE_HEADERS,
    STRIP_PREFIX,
    ENABLED,
    DESCRIPTION,
];

pub(crate) static POLICY: Kind = policy("policy", "listener");
pub(crate) static SITE_POLICY: Kind = policy("site-policy", "load-balancer");

const fn policy(name: &'static str, parent: &'static str) -> Kind {
    Kind {
        parent,
        key: "policy",
        fields: POLICY_FIELDS,
        references: |policy| {
            let shares =
                policy.values["to-pool"].texts().into_iter().filter_map(|text| (SHARE.parse)(text).ok());
            shares.map(|share| ("to-pool", Id::new("pool", share["pool"].text()))).collect()
        },
        rows: |rows, listing| {
            for row in rows {
                let mut shares = row["weighted_pools"].items().to_vec();
                if shares.len() < 2 && row["redirect_pool_id"] != "" {
                    shares = vec![json!({ "pool": row["redirect_pool_id"], "weight": 1 })];
                }
                for share in &mut shares {
                    share["pool"] = listing.name(&share["pool"]).into();
                }
                row["shares"] = shares.into();
                let code = row["redirect_http_code"].as_u64().filter(|code| *code > 0).unwrap_or(302);
                row["extra"] = json!({ "reject": row["action"] == "reject", "code": code });
                row["declared"]["file"] = marked(row, FILE_MARK).into();
            }
            Ok(())
        },
        // The weight of a single pool means nothing.
        effect: |change, _| match change.new.texts()[..] {
            [only] if change.field.key == "to-pool" && change.old == json!([only.split('=').next()]) => None,
            _ => Some(change.effect),
        },
        calls: policy_calls,
        ..kind(name, FiberLb, "Policy", "policy")
    }
}

fn policy_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = with_whole_rewrite(job)?;
    if job.step.resource.id.kind == SITE_POLICY.name {
        let spec = call.request["spec"].take();
        let name = (job.step.action != Action::Create).then(|| job.name());
        call.request =
            json!({ "listener": site_listener(job)?, "policy": name, "whole_site": true, "spec": spec });
    }
    if job.step.action == Action::Delete {
        return Ok(vec![call]);
    }
    let spec = &mut call.request["spec"];
    let forwards = !job.value("to-pool").items().is_empty();
    let redirects = job.value("to-url") != "" || job.value("to-prefix") != "";
    if job.value("reject") == true {
        spec["action"] = "reject".into();
    } else {
        anyhow::ensure!(forwards || redirects, "a policy needs to-pool, to-url, to-prefix or reject");
    }
    // FiberLB refuses the fields of another action, even if they only restore a default.
    let is_given = |key: &str| job.step.resource.values.get(key).is_some();
    if !redirects && !is_given("code") {
        spec["redirect_http_code"] = Value::Null;
    }
    if !forwards && ![REQUEST_HEADERS.key, RESPONSE_HEADERS.key, STRIP_PREFIX.key].into_iter().any(is_given) {
        spec["rewrite"] = Value::Null;
    }
    if job.step.action == Action::Create {
        spec.put("notes.tags", json!([format!("{FILE_MARK}{}", job.plan.file.name)]));
    }
    Ok(vec![site::complete_part(job, call)])
}

const CONDITION: Syntax = Syntax {
    example: "path starts with /api",
    parse: |text| FiberLb.json("PolicyRule", &condition::condition(text).map_err(Error::msg)?),
    format: |rule| condition::format_rule(&FiberLb.typed("PolicyRule", rule).unwrap_or_default()),
};

const SHARE: Syntax = Syntax {
    example: "canary=10",
    parse: |text| {
        let (pool, weight) = text.rsplit_once('=').unwrap_or((text, "1"));
        Ok(json!({ "pool": pool, "weight": weight.parse::<u32>().context("expected POOL or POOL=WEIGHT")? }))
    },
    format: |share| match share["weight"].number() {
        1 => share["pool"].text().to_owned(),
        weight => format!("{}={weight}", share["pool"].text()),
    },
};
