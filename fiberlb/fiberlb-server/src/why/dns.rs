//! The addresses of a host name, and the record that would point it at a load balancer. Pure.

use std::net::IpAddr;

use flashdns_proto::v1::FindAddressesResponse;
use photon_runtime::advice::FixKind;

use super::{
    Url, address,
    site::Site,
    step::{Layer, Step, list},
};
use crate::status::NodeRecords;

#[derive(Debug)]
pub(super) struct Resolution {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) source: Source,
}

#[derive(Debug)]
pub(super) enum Source {
    /// The caller gave the address.
    Given,
    Zone(FindAddressesResponse),
    /// The node's resolver was asked for this name.
    Resolver(String),
    /// The reason why FlashDNS gave no answer.
    Unavailable(String),
}

impl Resolution {
    pub(super) fn given(address: IpAddr) -> Self {
        Self { addresses: vec![address], source: Source::Given }
    }

    /// The project of the zone that answered.
    pub(super) fn project(&self) -> Option<&str> {
        if let Source::Zone(answer) = &self.source { Some(&answer.project_id) } else { None }
    }
}

/// Returns `None` if the request needs no lookup.
pub(super) fn check(
    site: &Site<'_>,
    url: &Url,
    resolution: &Resolution,
    nodes: &NodeRecords,
) -> Option<Step> {
    let subject = |name: &str| match name.trim_end_matches('.') {
        name if name == url.host => name.to_owned(),
        name => format!("{} is an alias of {name}, which", url.host),
    };
    let addresses = list(&resolution.addresses);
    Some(match &resolution.source {
        Source::Given => return None,
        Source::Unavailable(reason) => Layer::Dns.unknown(reason),
        Source::Resolver(name) if addresses.is_empty() => Layer::Dns.unknown(format!(
            "{} is not hosted here, and the node's resolver finds no address; point it at {}, or skip DNS with \
             `photon why --address`",
            subject(name),
            list(address::published(site, nodes))
        )),
        Source::Resolver(name) => {
            Layer::Dns.ok(format!("{} is not hosted here, and resolves to {addresses}", subject(name)))
        }
        Source::Zone(answer) if !answer.error.is_empty() => {
            Layer::Dns.broken(format!("{} does not resolve: {}", url.host, answer.error))
        }
        Source::Zone(answer) if addresses.is_empty() => {
            let zone = answer.zone.trim_end_matches('.');
            let cause = if answer.note.is_empty() { String::new() } else { format!("; {}", answer.note) };
            let step = Layer::Dns.broken(format!("{} has no address in zone {zone}{cause}", subject(&answer.name)));
            with_record_fix(step, site, resolution, nodes)
        }
        Source::Zone(answer) => {
            let record = if answer.is_wildcard { " through a wildcard" } else { "" };
            Layer::Dns.ok(format!("{} resolves to {addresses}{record}", subject(&answer.name)))
        }
    })
}

/// Adds the command that points a name in the cloud's zones at the load balancer.
pub(super) fn with_record_fix(
    mut step: Step,
    site: &Site<'_>,
    resolution: &Resolution,
    nodes: &NodeRecords,
) -> Step {
    let Source::Zone(answer) = &resolution.source else { return step };
    let name = answer.name.trim_end_matches('.');
    let zone = answer.zone.trim_end_matches('.');
    if site.balancer.dns_names().any(|(managed, _)| managed == answer.name) {
        step.message += "; the load balancer manages this record, and writes it again within 30 s";
        return step;
    }
    let is_free = resolution.addresses.is_empty() || answer.is_wildcard;
    // A managed record follows the nodes, but it would have the private address of a load balancer in a subnet.
    if is_free && site.balancer.dns_name.is_empty() && site.balancer.vip.is_none() {
        let fix = FixKind::PublishName.fix().with("balancer", site.balancer_name()).with("name", name);
        return step.with_fix(site.project, fix);
    }
    let published = address::published(site, nodes);
    let Some(first) = published.first() else { return step };
    let is_same_family = |address: &IpAddr| address.is_ipv4() == first.is_ipv4();
    let data: Vec<String> =
        published.iter().copied().filter(is_same_family).map(|ip| ip.to_string()).collect();
    let record_type = if first.is_ipv4() { "A" } else { "AAAA" };
    let exists = !is_free && resolution.addresses.iter().any(is_same_family);
    let kind = if exists { FixKind::UpdateRecord } else { FixKind::CreateRecord };
    let fix = kind.fix().with("zone", zone).with("name", &answer.name).with("type", record_type);
    step.with_fix(&answer.project_id, fix.with("data", data.join(" ")))
}
