//! Security groups, their rules, and address groups.

use anyhow::{Context as _, Error, Result, bail, ensure};
use photon_client::syntax::rule::{self, Traffic};
use photon_records::validation::TEXT_BYTES_MAX;
use prismnet_proto::{hosts::HOSTS, v1::Direction};
use serde_json::{Value, json};

use super::{DESCRIPTION, FILE_MARK, Kind, TAGS, kind};
use crate::{
    field::{Shape, extra, field},
    json::Json as _,
    plan::Action,
    resource::Id,
    state::Listing,
    syntax,
    wire::Service::PrismNet,
};

/// The rules that every new group has.
pub(crate) const EGRESS: [&str; 2] = ["all to all ipv4", "all to all ipv6"];
/// The rules that the group `default` has too.
pub(crate) const DEFAULT_INGRESS: [&str; 2] = ["all from group:default ipv4", "all from group:default ipv6"];

pub(crate) static ADDRESS_GROUP: Kind = Kind {
    fields: &[field("address", "addresses"), DESCRIPTION],
    ..kind("address-group", PrismNet, "AddressGroup", "address_group")
};

pub(crate) static SECURITY_GROUP: Kind = Kind {
    is_used_elsewhere: true,
    shorthands: &[extra("no-egress", Shape::Flag, "Leave out the rule `all to all`.")],
    fields: &[TAGS, DESCRIPTION],
    rows: |rows, listing| {
        if lacks_default(listing) {
            rows.push(json!({ "id": "default", "name": "default", "is_implied": true }));
        }
        for row in rows.iter_mut().filter(|row| row["name"] == "default") {
            row["defaults"]["description"] = row["description"].text().into();
        }
        Ok(())
    },
    calls: |job| {
        let mut call = job.standard_call()?;
        call.request["without_egress"] = (job.step.action == Action::Create).then_some(true).into();
        Ok(vec![call])
    },
    ..kind("security-group", PrismNet, "SecurityGroup", "security_group")
};

/// PrismNET creates the group `default` on first use, so a plan treats it as existing.
fn lacks_default(listing: &Listing) -> bool {
    listing.of_kind("security-group").iter().all(|group| group["name"] != "default")
}

pub(crate) static RULE: Kind = Kind {
    parent: "security-group",
    key: "allow",
    is_part: true,
    create: "AddRules",
    names: |_, text| Ok(specs(text)?.iter().map(name).collect()),
    references: |rule| {
        let spec = specs(&rule.id.name).unwrap_or_default().pop().unwrap_or_default();
        vec![
            ("", Id::new("security-group", spec["remote_group"].text())),
            ("", Id::new("address-group", spec["remote_address_group"].text())),
        ]
    },
    rows: |rows, listing| {
        for row in rows.iter_mut() {
            row["remote_group"] = listing.name(&row["remote_group_id"]).into();
            row["remote_address_group"] = listing.name(&row["remote_address_group_id"]).into();
            row["name"] = name(row).into();
            row["parent_id"] = row["security_group_id"].clone();
            row["declared"]["file"] = split_description(row["description"].text()).0.into();
        }
        for name in EGRESS.iter().chain(&DEFAULT_INGRESS).filter(|_| lacks_default(listing)) {
            rows.push(json!({ "name": name, "parent": "default", "is_implied": true }));
        }
        Ok(())
    },
    calls: |job| {
        if job.step.action == Action::Delete {
            return Ok(vec![job.call("DeleteRule", json!({ "rule": job.row()["id"] }))]);
        }
        let mut spec = specs(job.name())?.pop().context("the rule is empty")?;
        spec["description"] = marked_description(&job.plan.file.name, "").into();
        Ok(vec![job.call("AddRules", json!({ "security_group": job.parent(), "rules": [spec] }))])
    },
    ..kind("rule", PrismNet, "Rule", "rule")
};

/// Splits a rule's description into the name of its file, and the text that it had before it was adopted.
fn split_description(description: &str) -> (&str, &str) {
    match description.strip_prefix(FILE_MARK) {
        Some(rest) => rest.split_once(' ').unwrap_or((rest, "")),
        None => ("", description),
    }
}

pub(crate) fn marked_description(file: &str, current: &str) -> String {
    let text = format!("{FILE_MARK}{file} {}", split_description(current).1);
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].trim_end().to_owned()
}

/// Parses `TRAFFIC [from|to REMOTE] [ipv4|ipv6]` into a `RuleSpec` for each IP version.
fn specs(text: &str) -> Result<Vec<Value>> {
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let version = words.pop_if(|word| ["ipv4", "ipv6"].contains(word));
    let (traffic, direction, remote) = match &words[..] {
        [traffic] => (traffic, Direction::Ingress, "all".to_owned()),
        [traffic, "from", remote @ ..] => (traffic, Direction::Ingress, remote.join(" ")),
        [traffic, "to", remote @ ..] => (traffic, Direction::Egress, remote.join(" ")),
        _ => bail!("expected a rule such as \"tcp:443\", \"tcp:22 from hosts\" or \"udp:53 to 10.0.0.0/8\""),
    };
    let traffic = rule::traffic(traffic).map_err(Error::msg)?;
    let remote = rule::remote(&remote).map_err(Error::msg)?;
    let mut specs = Vec::new();
    for spec in rule::specs(direction, &[traffic], &[remote]) {
        specs.push(PrismNet.json("RuleSpec", &spec)?);
    }
    specs.retain(|spec| version.is_none_or(|version| spec["ethertype"] == version));
    ensure!(!specs.is_empty(), "the rule does not apply to this IP version");
    Ok(specs)
}

/// The inverse of [`specs`].
fn name(spec: &Value) -> String {
    let number = |key: &str| spec[key].as_u64().and_then(|number| u32::try_from(number).ok());
    let ports = (number("port_range_min"), number("port_range_max"));
    let traffic = Traffic { protocol: number("protocol"), ports }.text();
    let direction = if spec["direction"] == "egress" { "to" } else { "from" };
    let version = spec["ethertype"].text();
    let remote =
        match ["remote_ip_prefix", "remote_group", "remote_address_group"].map(|key| spec[key].text()) {
            ["" | "0.0.0.0/0" | "::/0", "", ""] => format!("all {version}"),
            ["", "", addresses] => format!("addresses:{addresses} {version}"),
            ["", group, _] => format!("group:{group} {version}"),
            [HOSTS, ..] => "hosts".to_owned(),
            [prefix, ..] => syntax::address(prefix),
        };
    format!("{traffic} {direction} {remote}")
}
