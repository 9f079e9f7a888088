//! Load balancers, sites, pools and members.

use anyhow::{Error, Result, ensure};
use photon_client::syntax::{check, persistence, port, target::Target};
use serde_json::{Value, json};

use super::{DESCRIPTION, ENABLED, FILE_MARK, Kind, References, TAGS, kind, site};
use crate::{
    calls::{Call, Job},
    field::{Effect, Field, Shape, extra, field},
    json::Json as _,
    plan::Action,
    resource::{Id, Resource, of_kind},
    state::{Listing, note},
    syntax::{self, ADDRESS, HOST, MILLISECONDS, SIZE, Syntax},
    wire::Service::FiberLb,
};

/// Precedes a member's name in the file, in a tag. Several spellings lead to the same member.
pub(crate) const MEMBER_MARK: &str = "photon member: ";

pub(super) const BALANCER: Field =
    field("load-balancer", ".load_balancer").names("load-balancer", "load_balancer_id").kept().fixed();
pub(super) const TLS_VERSIONS: Field = field("tls-version", "tls.tls_versions").or("TLSv1.2,TLSv1.3");
pub(super) const TLS_CIPHERS: Field = field("tls-ciphers", "tls.tls_ciphers").assigned();

const REDIRECT_HELP: &str = "Redirect all requests to this URL, followed by their path and query.";

const fn setting(key: &'static str, shape: Shape) -> Field {
    extra(key, shape, "What the site's listeners have for the key without `site-`, unless they set it.")
}

pub(crate) static LOAD_BALANCER: Kind = Kind {
    is_exclusive: true,
    shorthands: &[
        extra("listen", Shape::List, "Ports, each with a listener for one common pool.").syntax(&PORT)
    ],
    includes: &["pool", "listener"],
    fields: &[
        field("address", "vip_address").syntax(&ADDRESS).assigned().fixed(),
        field("address-pool", "address_pool").noted().fixed(),
        field("subnet", "vip_subnet").names("subnet", "vip_subnet_id").fixed(),
        field("dns-name", "dns_name").syntax(&HOST),
        field("site-host", "site.host_names").syntax(&HOST),
        field("site-certificate", "site.certificate").names("certificate", "site.certificate_id"),
        field("site-dns-name", "site.dns_names").syntax(&HOST),
        extra("site-redirect", Shape::Text, REDIRECT_HELP).read("site.redirect_prefix"),
        setting("site-replace-forwarded-headers", Shape::Flag).or("true"),
        setting("site-trusted-proxy", Shape::List),
        setting("site-access-log", Shape::Flag),
        setting("site-compression", Shape::Flag),
        setting("site-timeout-client-data", Shape::Text).syntax(&MILLISECONDS).or("50s"),
        setting("site-timeout-client-pause", Shape::Text).syntax(&MILLISECONDS).or("1h"),
        setting("site-timeout-member-connect", Shape::Text).syntax(&MILLISECONDS).or("5s"),
        setting("site-timeout-member-data", Shape::Text).syntax(&MILLISECONDS).or("1h"),
        setting("site-timeout-tunnel", Shape::Text).syntax(&MILLISECONDS).or("1h"),
        setting("site-request-body-limit", Shape::Text).syntax(&SIZE).or("0"),
        extra("replace-dns-records", Shape::Flag, "New DNS names replace their A, AAAA and CNAME records."),
        ENABLED,
        TAGS,
        DESCRIPTION,
    ],
    rows: |rows, _| {
        // Without its address, an exported load balancer would listen on all of them.
        for row in rows.iter_mut().filter(|row| row["vip_subnet_id"] == "" && note(row, "address").is_null())
        {
            row["declared"]["notes"]["address"] = row["vip_address"].to_string().into();
        }
        rows.iter_mut().for_each(site::read_settings);
        Ok(())
    },
    effect: |change, current| match change.field.key {
        "site-host" if change.new.items().is_empty() => Some(Effect::Replace),
        "address" | "address-pool" if current.row["site"].is_object() => Some(Effect::Update),
        _ => Some(change.effect),
    },
    calls: site::balancer_calls,
    ..kind("load-balancer", FiberLb, "LoadBalancer", "load_balancer")
};

/// Only a shorthand, so it is not among [`super::ALL`].
pub(crate) static SITE: Kind = Kind {
    shorthands: &[
        extra("host", Shape::List, "Host names. Default: the site's name.").syntax(&HOST),
        extra("certificate", Shape::Text, "Name of a certificate. Default: order one by ACME."),
        extra("dns-name", Shape::List, "Names in the project's zones that resolve to the site.")
            .syntax(&HOST),
        extra("https-only", Shape::Flag, "Do not listen on port 80."),
        extra("redirect", Shape::Text, REDIRECT_HELP),
    ],
    includes: &["load-balancer", "pool", "listener"],
    ..kind("site", FiberLb, "", "")
};

const PORT: Syntax = Syntax {
    example: "5432/tcp",
    parse: |text| port::port(text).map(|_| text.into()).map_err(Error::msg),
    format: |port| port.text().to_ascii_lowercase(),
};

pub(crate) static POOL: Kind = Kind {
    fields: &[
        BALANCER,
        field("protocol", "protocol").or("http").fixed(),
        field("algorithm", "lb_algorithm").or("round-robin"),
        field("persistence", "session_persistence").syntax(&PERSISTENCE).or("none"),
        field("proxy-protocol", "proxy_protocol").or("none"),
        field("check", "health_monitor").syntax(&CHECK).read("").or("tcp").always_sent().bundled(),
        field("check-interval", "health_monitor.delay_ms").syntax(&MILLISECONDS).or("5s").bundled(),
        field("check-timeout", "health_monitor.timeout_ms").syntax(&MILLISECONDS).or("2s"),
        field("check-rise", "health_monitor.max_retries").or("2").bundled(),
        field("check-fall", "health_monitor.max_retries_down").or("3").bundled(),
        field("check-method", "health_monitor.http_method").read("").or("GET"),
        field("check-codes", "health_monitor.expected_codes").read("").or("200"),
        field("check-host", "health_monitor.domain_name"),
        field("fail-open", "fail_open").or("true"),
        field("close-on-down", "close_on_down"),
        field("tls", "tls.tls_enabled").always_sent(),
        field("tls-verification", "tls.tls_verification").or("full"),
        field("tls-ca", "tls.tls_ca").names("certificate", "tls.tls_ca_id"),
        field("tls-crl", "tls.tls_crl").names("certificate", "tls.tls_crl_id"),
        field("tls-certificate", "tls.tls_certificate").names("certificate", "tls.tls_certificate_id"),
        field("tls-server-name", "tls.tls_server_name"),
        field("tls-alpn", "tls.alpn_protocols").ordered(),
        TLS_VERSIONS,
        TLS_CIPHERS,
        ENABLED,
        TAGS,
        DESCRIPTION,
    ],
    default: pool_default,
    rows: |rows, _| {
        for row in rows {
            let monitor = &row["health_monitor"];
            let or =
                |key: &str, default| monitor[key].as_str().filter(|text| !text.is_empty()).unwrap_or(default);
            row["extra"] = json!({
                "check": (CHECK.format)(monitor),
                "check-method": or("http_method", "GET"),
                "check-codes": or("expected_codes", "200"),
            });
        }
        Ok(())
    },
    effect: |change, _| {
        let stays_http =
            [&change.old, &change.new].iter().all(|value| ["http", "h2"].contains(&value.text()));
        Some(if change.field.key == "protocol" && stays_http { Effect::Update } else { change.effect })
    },
    calls: pool_calls,
    ..kind("pool", FiberLb, "Pool", "pool")
};

fn pool_default(pool: &Resource, key: &str) -> Option<Value> {
    let is_udp = pool.values["protocol"] == "udp";
    match key {
        "algorithm" if is_udp => Some("source-ip-port".into()),
        "check" if is_udp => Some("udp".into()),
        "check-timeout" => {
            let interval_ms = (MILLISECONDS.parse)(pool.values["check-interval"].as_str()?).ok()?.number();
            Some(syntax::time(interval_ms.min(2_000)).into())
        }
        "tls" => {
            let is_set = |key: &&str| !["", "full"].contains(&pool.values[*key].text());
            Some(
                ["tls-ca", "tls-certificate", "tls-server-name", "tls-verification"]
                    .iter()
                    .any(is_set)
                    .into(),
            )
        }
        _ => None,
    }
}

fn pool_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.standard_call()?;
    let values = &job.step.resource.values;
    // FiberLB would ignore them, so they would always differ.
    let has_options = values.entries().iter().any(|(key, _)| key.starts_with("check-"));
    ensure!(
        job.step.action == Action::Delete || job.value("check") != "none" || !has_options,
        "check: \"none\" takes no other check keys"
    );
    let has_tls_options = values.entries().iter().any(|(key, _)| key.starts_with("tls-"));
    let is_tls_decided = job.value("tls") == true || values["tls"] == false;
    ensure!(is_tls_decided || !has_tls_options, "its tls keys concern members, and need tls = true");
    if job.sets("check") && !job.value("check").text().starts_with("http") {
        for (key, name) in [
            ("check-method", "http_method"),
            ("check-codes", "expected_codes"),
            ("check-host", "domain_name"),
        ] {
            if values[key].is_null() {
                call.request["spec"]["health_monitor"][name] = Value::Null;
            }
        }
    }
    Ok(vec![site::complete_part(job, call)])
}

const CHECK: Syntax = Syntax {
    example: "http:/health",
    parse: |text| {
        let (kind, url_path) = check::check(text).map_err(Error::msg)?.into_proto();
        let spec =
            fiberlb_proto::v1::HealthMonitorSpec { r#type: kind.into(), url_path, ..Default::default() };
        FiberLb.json("HealthMonitorSpec", &spec)
    },
    format: |monitor| match monitor["type"].as_str().unwrap_or("none") {
        scheme @ ("http" | "https") => format!("{scheme}:{}", monitor["url_path"].as_str().unwrap_or("/")),
        other => other.split('-').next().unwrap_or_default().to_owned(),
    },
};

const PERSISTENCE: Syntax = Syntax {
    example: "app-cookie:JSESSIONID",
    parse: |text| FiberLb.json("SessionPersistence", &persistence::persistence(text).map_err(Error::msg)?),
    format: |value| {
        persistence::format_persistence(&FiberLb.typed("SessionPersistence", value).unwrap_or_default())
    },
};

pub(crate) static MEMBER: Kind = Kind {
    parent: "pool",
    is_part: true,
    fields: &[
        // A drained member stays drained.
        field("weight", "weight").or("1").kept(),
        field("backup", "backup"),
        field("check-address", "monitor_address").syntax(&ADDRESS),
        field("check-port", "monitor_port"),
        field("tls-server-name", "tls_server_name"),
        ENABLED,
    ],
    names: |_, text| Ok(vec![Target::parse(text).map_err(Error::msg)?.to_string()]),
    references: member_references,
    rows: member_rows,
    calls: member_calls,
    ..kind("member", FiberLb, "Member", "member")
};

fn member_references(member: &Resource) -> References {
    let (kind, name) = match Target::parse(&member.id.name) {
        Ok(Target::Instance(name, _)) => ("instance", name),
        Ok(Target::Group(name, _)) => ("placement-group", name),
        Ok(Target::InSubnet(_, name)) => ("subnet", name),
        Ok(Target::Bucket(name)) => ("bucket", name),
        _ => return Vec::new(),
    };
    vec![("", Id::new(kind, &name))]
}

/// Returns the rest of the tag that begins with `mark`.
pub(super) fn marked(row: &Value, mark: &str) -> Option<String> {
    row["notes"]["tags"].texts().iter().find_map(|tag| tag.strip_prefix(mark)).map(str::to_owned)
}

fn member_rows(rows: &mut Vec<Value>, listing: &Listing) -> Result<()> {
    rows.retain(|row| row["group_id"].text().is_empty() && row["host"].text().is_empty());
    for row in rows.iter_mut() {
        let port = u16::try_from(row["protocol_port"].number())?;
        let address = std::net::SocketAddr::new(row["address"].text().parse()?, port);
        let is_broken = !row["broken_reason"].text().is_empty();
        let instance =
            if is_broken { row["instance_name"].as_str() } else { listing.instance_of(&row["port_id"]) };
        let instance_name = instance.map(str::to_owned);
        let target = match instance {
            Some(instance) => Target::Instance(instance.to_owned(), port),
            None if row["port_id"] != "" => Target::Port(listing.name(&row["port_id"]), port),
            None if row["subnet_id"] != "" => Target::InSubnet(address, listing.name(&row["subnet_id"])),
            None => Target::Address(address),
        };
        row["name"] = marked(row, MEMBER_MARK).unwrap_or_else(|| target.to_string()).into();
        row["declared"]["file"] = marked(row, FILE_MARK).into();
        row["instance"] = instance_name.into();
        row["is_orphaned"] = (is_broken && listing.get(&row["instance_id"]).is_null()).into();
    }
    for pool in listing.of_kind("pool") {
        if !pool["bucket"].text().is_empty() {
            let name = Target::Bucket(pool["bucket"].text().to_owned()).to_string();
            rows.push(json!({ "name": name, "parent_id": pool["id"] }));
        }
        for (list, key, prefix) in [("groups", "group", "group:"), ("hosts", "host", "")] {
            for entry in pool[list].items() {
                let name = format!("{prefix}{}:{}", entry[key].text(), entry["protocol_port"]);
                rows.push(json!({ "name": name, "parent_id": pool["id"] }));
            }
        }
    }
    Ok(())
}

fn member_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let is_deletion = job.step.action == Action::Delete;
    let list = |name: &str| format!("{}_{name}", if is_deletion { "remove" } else { "add" });
    let (key, value) = match Target::parse(job.name()).map_err(Error::msg)? {
        Target::Group(group, port) => (list("groups"), json!([{ "group": group, "protocol_port": port }])),
        Target::Host(host, port) => (list("hosts"), json!([{ "host": host, "protocol_port": port }])),
        Target::Bucket(name) if is_deletion => (list("bucket"), name.into()),
        Target::Bucket(name) => {
            let members = of_kind(&job.plan.file.resources, MEMBER.name, job.parent());
            ensure!(members.len() == 1, "a bucket must be the only member");
            ("bucket".to_owned(), name.into())
        }
        target => {
            let mut call = job.unnamed_call()?;
            if job.step.action == Action::Create {
                call.request.put("spec", FiberLb.json("MemberSpec", &target.member().unwrap_or_default())?);
                let tags = [format!("{MEMBER_MARK}{target}"), format!("{FILE_MARK}{}", job.plan.file.name)];
                call.request.put("spec.notes.tags", json!(tags));
            }
            return Ok(vec![call]);
        }
    };
    ensure!(
        is_deletion || job.step.resource.values.entries().is_empty(),
        "a group, a host name or a bucket takes no keys"
    );
    let mut request = job.selectors();
    request["spec"][key] = value;
    Ok(vec![job.call("UpdatePool", request)])
}
