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

/// Where machines are whose zone nobody has told.
const ZONE: &str = "default";

/// The zones of machines, by their names.
#[derive(Debug, Clone, Default)]
pub(super) struct Zones(BTreeMap<String, String>);

impl Zones {
    pub(super) async fn read(call: &Call) -> Result<Self, Fault> {
        let sight = call.api().guests.sight().await.map_err(EditError::from)?;
        Ok(Self::new(&sight.hosts))
    }

    fn new(hosts: &BTreeMap<String, Host>) -> Self {
        let zone = |host: &Host| called(&host.record.zone).to_owned();
        Self(hosts.iter().map(|(machine, host)| (machine.clone(), zone(host))).collect())
    }

    /// The zone of a machine; empty if nobody knows it.
    pub(super) fn of(&self, machine: &str) -> &str {
        self.0.get(machine).map_or("", String::as_str)
    }

    /// A zone that a client names, as the rest of the API takes it.
    pub(super) fn named(&self, zone: &str) -> Result<String, Fault> {
        match zone {
            "" | ZONE => Ok(String::new()),
            _ if self.all().contains(zone) => Ok(zone.to_owned()),
            _ => Err(missing(zone)),
        }
    }

    fn all(&self) -> BTreeSet<&str> {
        let zones: BTreeSet<_> = self.0.values().map(String::as_str).collect();
        // Where nobody has machines yet, they will be in this one.
        if zones.is_empty() { [ZONE].into() } else { zones }
    }
}

/// What the zone of a machine is called, as that machine has told it.
pub(super) fn called(zone: &str) -> &str {
    if zone.is_empty() { ZONE } else { zone }
}

fn missing(zone: &str) -> Fault {
    Fault::new(Code::NoZone, format!("There is no availability zone {zone:?}; see DescribeAvailabilityZones"))
}

pub(super) async fn zones(mut call: Call) -> Result<Xml, Fault> {
    let (mut named, filters) = (call.form.texts("ZoneName")?, Filters::read(&mut call.form)?);
    named.extend(call.form.texts("ZoneId")?);
    call.form.flag("AllAvailabilityZones")?;
    call.begin(Action::Read)?;
    let (zones, region) = (Zones::read(&call).await?, &call.ec2.0.endpoint.region);
    let all = zones.all();
    if let Some(other) = named.iter().find(|zone| !all.contains(zone.as_str())) {
        return Err(missing(other));
    }
    let is_wanted = |zone: &&str| named.is_empty() || named.iter().any(|named| named == zone);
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
    let zones = filters.keep(all.iter().copied().filter(is_wanted).collect(), &"", values)?;
    let shown = |zone: &str| {
        Xml::default()
            .text("zoneName", zone)
            .text("zoneId", zone)
            .text("regionName", region)
            .text("zoneState", "available")
            .text("zoneType", "availability-zone")
            .text("optInStatus", "opt-in-not-required")
    };
    Ok(Xml::default().list("availabilityZoneInfo", zones.into_iter().map(shown)))
}

pub(super) async fn regions(mut call: Call) -> Result<Xml, Fault> {
    let named = call.form.texts("RegionName")?;
    call.form.flag("AllRegions")?;
    call.begin(Action::Read)?;
    let region = &call.ec2.0.endpoint.region;
    if let Some(other) = named.iter().find(|named| *named != region) {
        let words = format!("There is no region {other:?}; there is {region:?} alone");
        return Err(Fault::new(Code::InvalidParameterValue, words));
    }
    let shown = Xml::default()
        .text("regionName", region)
        .text("regionEndpoint", &call.host)
        .text("optInStatus", "opt-in-not-required");
    Ok(Xml::default().list("regionInfo", [shown]))
}

#[cfg(test)]
mod tests {
    use plasmavmc_placement::Resources;

    use super::*;
    use crate::metadata::records::HostRecord;

    #[test]
    fn machines_without_a_zone_are_in_one_all_the_same() {
        let host = |zone: &str| Host {
            record: HostRecord { zone: zone.to_owned(), ..HostRecord::default() },
            reserved: Resources::default(),
            instances: 0,
            is_cordoned: false,
            is_dead: false,
        };
        let zones = Zones::new(&[("host-1".to_owned(), host("")), ("host-2".to_owned(), host("a"))].into());
        assert_eq!(["host-1", "host-2", "host-3"].map(|machine| zones.of(machine)), [ZONE, "a", ""]);
        assert_eq!((zones.named(ZONE).unwrap(), zones.named("a").unwrap()), (String::new(), "a".to_owned()));
        assert_eq!(zones.named("b").unwrap_err().code, Code::NoZone);
        assert_eq!(Zones::default().all(), BTreeSet::from([ZONE]));
    }
}
