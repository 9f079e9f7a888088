//! Certificates and access rules.

use anyhow::{Context as _, Result};
use photon_client::syntax::balancer::SITE_CERTIFICATE;
use photon_records::declarations::digest;
use serde_json::{Value, json};

use super::{
    DESCRIPTION, Kind, kind,
    listener::{enable_after_rule, is_web},
};
use crate::{
    calls::{Call, Job},
    field::{Content, Field, field},
    json::Json as _,
    plan::Action,
    resource::of_kind,
    state::Listing,
    syntax::HOST,
    wire::Service::FiberLb,
};

pub(crate) static CERTIFICATE: Kind = Kind {
    fields: &[
        field("certificate", "certificate").content(Content::Public).kept().following().bundled(),
        // FiberLB accepts only the certificate's own key, so the key need not be compared.
        field("key", "private_key").content(Content::Secret).read("").bundled(),
        field("ca", "ca").content(Content::Public).read("certificate").kept().following(),
        field("crl", "crl").content(Content::Public).kept(),
        field("acme", "acme.dns_names").syntax(&HOST).bundled(),
        field("acme-challenge", "acme.challenge").bundled(),
        field("acme-dns-alias", "acme.dns_alias").syntax(&HOST).bundled(),
        DESCRIPTION,
    ],
    default: |certificate, key| {
        let has_alias = !certificate.values["acme-dns-alias"].text().is_empty();
        (key == "acme-challenge" && has_alias).then_some(Value::Null)
    },
    rows: |rows, listing| {
        for row in rows {
            let is_ca = lacks_key(row, listing);
            if is_ca || row["acme"].is_object() {
                row["defaults"]["certificate"] = row["certificate"].clone();
            }
            if !is_ca || row["acme"].is_object() {
                row["defaults"]["ca"] = row["certificate"].clone();
            }
            if row["description"] == SITE_CERTIFICATE {
                row["defaults"]["description"] = SITE_CERTIFICATE.into();
            }
        }
        Ok(())
    },
    calls: |job| {
        let mut call = job.standard_call()?;
        let values = &job.step.resource.values;
        if job.step.action == Action::Update && values["acme"].is_null() && !values["certificate"].is_null() {
            call.request["spec"]["acme"] = Value::Null;
        }
        Ok(vec![call])
    },
    ..kind("certificate", FiberLb, "Certificate", "certificate")
};

/// Whether a certificate was ordered from a CA that has not issued it yet. An earlier one may be served meanwhile.
pub(crate) fn is_pending(certificate: &Value) -> bool {
    let acme = &certificate["acme"];
    let served = certificate["dns_names"].items();
    let lacks_name = acme["dns_names"].items().iter().any(|name| !served.contains(name));
    let is_tried = acme["failure"] != "" || acme["next_order_unix_ms"].number() <= photon_records::unix_ms();
    acme["placeholder"] == true || (acme.is_object() && is_tried && (lacks_name || acme["directory"] == ""))
}

/// The API returns a CA bundle like a certificate. A viewer gets no digests, so use and names must tell them apart.
fn lacks_key(certificate: &Value, listing: &Listing) -> bool {
    if let Some(key_digest) = certificate["declared"]["digests"].get("sealed_key") {
        return *key_digest == digest(b"");
    }
    let is_used_as = |paths: [&str; 2]| {
        let mut users = listing.of_kind("listener").iter().chain(listing.of_kind("pool"));
        users.any(|user| paths.iter().any(|path| *user.at(path) == certificate["id"]))
    };
    let is_served = is_used_as(["default_certificate_id", "tls.tls_certificate_id"]);
    let is_trusted = is_used_as(["tls.client_ca_id", "tls.tls_ca_id"]);
    !is_served && (is_trusted || certificate["dns_names"].items().is_empty())
}

const RULE_FIELDS: &[Field] = &[
    field("host", "hosts").syntax(&HOST),
    field("path", "paths"),
    field("except-path", "except_paths"),
    field("except-method", "except_methods"),
    field("allow", "allowed_cidrs"),
    field("deny", "denied_cidrs"),
    field("htpasswd", "htpasswd").content(Content::Passwords).read(""),
    field("user-header", "user_header"),
    field("forward-auth", "auth_pool").names("pool", "auth_pool_id"),
    field("auth-path", "auth_path"),
    field("auth-header", "auth_headers"),
    field("no-login-from", "no_login_cidrs"),
];

pub(crate) static SITE_RULE: Kind = rule("site-access-rule", "load-balancer");
pub(crate) static LISTENER_RULE: Kind = rule("access-rule", "listener");

const fn rule(name: &'static str, parent: &'static str) -> Kind {
    Kind {
        parent,
        key: "access",
        fields: RULE_FIELDS,
        default: |rule, key| {
            (key == "auth-path" && !rule.values["forward-auth"].text().is_empty()).then(|| "/".into())
        },
        rows: |rows, _| {
            for row in rows {
                let digests = &row["declared"]["digests"];
                row["extra"]["htpasswd"] = match row["users"].items() {
                    [] => "".into(),
                    _ if digests.entries().is_empty() => Value::Null,
                    _ => digest(digests.to_string().as_bytes()).into(),
                };
            }
            Ok(())
        },
        calls: rule_calls,
        ..kind(name, FiberLb, "AccessRule", "access_rule")
    }
}

fn rule_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.unnamed_call()?;
    let whole_site = job.step.resource.id.kind == SITE_RULE.name;
    let listener = if whole_site { site_listener(job)? } else { job.selectors()["listener"].take() };
    let spec = call.request["spec"].take();
    call.request =
        json!({ "listener": listener, "name": job.name(), "whole_site": whole_site, "spec": spec });
    Ok([call].into_iter().chain(enable_after_rule(job)).collect())
}

/// Any listener stands for its site. The one that a rule or policy was read from may be deleted by now.
pub(super) fn site_listener(job: &Job<'_>) -> Result<Value> {
    let listeners = of_kind(&job.plan.file.resources, "listener", "");
    let declared = listeners
        .iter()
        .find(|listener| listener.values["load-balancer"] == job.parent() && is_web(listener));
    let name = declared.map(|listener| listener.id.name.as_str().into());
    name.or_else(|| job.row().get("listener_id").cloned())
        .context("the file has no HTTP or HTTPS listener of this site")
}
