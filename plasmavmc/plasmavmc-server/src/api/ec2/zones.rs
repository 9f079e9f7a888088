//! The single region, and the availability zones of its nodes.

use std::collections::{BTreeMap, BTreeSet};

use photon_runtime::Action;

use super::{
    Call,
    fault::{Code, Fault},
    lists::Filters,
    xml::Xml,
};
use crate::{editor::EditError, hosts::Host};

/// The zone reported for nodes that have none configured.
const DEFAULT_ZONE: &str = "default";

/// The zone of each node, by node name.
#[derive(Debug, Clone, Default)]
pub(super) struct Zones(BTreeMap<String, String>);

impl Zones {
    pub(super) async fn load(call: &Call) -> Result<Self, Fault> {
        let observation = call.api().guests.observe().await.map_err(EditError::from)?;
        Ok(Self::new(&observation.hosts))
    }

    fn new(hosts: &BTreeMap<String, Host>) -> Self {
        let zone = |host: &Host| ec2_name(&host.record.zone).to_owned();
        Self(hosts.iter().map(|(node, host)| (node.clone(), zone(host))).collect())
    }

    /// Returns a node's zone, or an empty string for an unknown node.
    pub(super) fn zone_of(&self, node: &str) -> &str {
        self.0.get(node).map_or("", String::as_str)
    }

    /// Validates an EC2 zone name and converts it for the gRPC API, where the default zone is empty.
    pub(super) fn resolve(&self, zone: &str) -> Result<String, Fault> {
        match zone {
            "" | DEFAULT_ZONE => Ok(String::new()),
            _ if self.all().contains(zone) => Ok(zone.to_owned()),
            _ => Err(zone_not_found(zone)),
        }
    }

    fn all(&self) -> BTreeSet<&str> {
        let zones: BTreeSet<_> = self.0.values().map(String::as_str).collect();
        // A cluster without nodes still reports the default zone.
        if zones.is_empty() { [DEFAULT_ZONE].into() } else { zones }
    }
}

/// Returns the EC2 name of a node's configured zone.
pub(super) fn ec2_name(zone: &str) -> &str {
    if zone.is_empty() { DEFAULT_ZONE } else { zone }
}

fn zone_not_found(zone: &str) -> Fault {
    Fault::new(Code::NoZone, format!("There is no availability zone {zone:?}; see DescribeAvailabilityZones"))
}

pub(super) async fn zones(mut call: Call) -> Result<Xml, Fault> {
    let mut names = call.form.string_list("ZoneName")?;
    let filters = Filters::parse(&mut call.form)?;
    names.extend(call.form.string_list("ZoneId")?);
    call.form.flag("AllAvailabilityZones")?;
    call.validate_and_authorize(Action::Read)?;
    let zones = Zones::load(&call).await?;
    let region = &call.ec2.0.endpoint.region;
    let all_zones = zones.all();
    if let Some(other) = names.iter().find(|zone| !all_zones.contains(zone.as_str())) {
        return Err(zone_not_found(other));
    }
    let is_requested = |zone: &&str| names.is_empty() || names.iter().any(|name| name == zone);
    let values = |zone: &&str, filter: &str| {
        Some(vec![match filter {
            "zone-name" | "zone-id" => (*zone).to_owned(),
            "region-name" => region.clone(),
            "state" => "available".to_owned(),
            "zone-type" => "availability-zone".to_owned(),
            "opt-in-status" => "opt-in-not-required".to_owned(),
            _ => return None,
        }])
    };
    let zones = filters.apply(all_zones.iter().copied().filter(is_requested).collect(), &"", values)?;
    let zone_xml = |zone: &str| {
        Xml::default()
            .text("zoneName", zone)
            .text("zoneId", zone)
            .text("regionName", region)
            .text("zoneState", "available")
            .text("zoneType", "availability-zone")
            .text("optInStatus", "opt-in-not-required")
    };
    Ok(Xml::default().list("availabilityZoneInfo", zones.into_iter().map(zone_xml)))
}

pub(super) async fn regions(mut call: Call) -> Result<Xml, Fault> {
    let names = call.form.string_list("RegionName")?;
    call.form.flag("AllRegions")?;
    call.validate_and_authorize(Action::Read)?;
    let region = &call.ec2.0.endpoint.region;
    if let Some(other) = names.iter().find(|name| *name != region) {
        let message = format!("There is no region {other:?}; the only region is {region:?}");
        return Err(Fault::new(Code::InvalidParameterValue, message));
    }
    let region_xml = Xml::default()
        .text("regionName", region)
        .text("regionEndpoint", &call.host)
        .text("optInStatus", "opt-in-not-required");
    Ok(Xml::default().list("regionInfo", [region_xml]))
}

#[cfg(test)]
mod tests {
    use plasmavmc_placement::Resources;

    use super::*;
    use crate::metadata::records::HostRecord;

    #[test]
    fn nodes_without_zone_are_in_default_zone() {
        let host = |zone: &str| Host {
            record: HostRecord { zone: zone.to_owned(), ..HostRecord::default() },
            reserved: Resources::default(),
            reservations: std::sync::Arc::default(),
            instances: 0,
            is_cordoned: false,
            is_drained: false,
            is_dead: false,
        };
        let zones = Zones::new(&[("host-1".to_owned(), host("")), ("host-2".to_owned(), host("a"))].into());
        assert_eq!(["host-1", "host-2", "host-3"].map(|node| zones.zone_of(node)), [DEFAULT_ZONE, "a", ""]);
        assert_eq!(
            (zones.resolve(DEFAULT_ZONE).unwrap(), zones.resolve("a").unwrap()),
            (String::new(), "a".to_owned())
        );
        assert_eq!(zones.resolve("b").unwrap_err().code, Code::NoZone);
        assert_eq!(Zones::default().all(), BTreeSet::from([DEFAULT_ZONE]));
    }
}
