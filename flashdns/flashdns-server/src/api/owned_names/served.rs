//! Compares managed names with the zones that this node serves from memory.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use flashdns_core::{Change, Name, rtype};
use flashdns_proto::v1;
use tonic::Status;

use super::{Api, Location};
use crate::{
    metadata::records::ZoneRecord,
    owners::{NameOwner, Purpose},
    served_zones::ServedZone,
    text,
};

/// Zone records by name.
type ZoneRecords = BTreeMap<String, Option<ZoneRecord>>;

/// Stands in for a name's future address (RFC 5737).
const EXAMPLE_ADDRESS: &str = "192.0.2.1";

impl Api {
    /// Locates a name in the closest zone that this node serves. `records` keeps those that were read before.
    async fn locate_served(&self, name: &str, records: &mut ZoneRecords) -> Result<Option<Location>, Status> {
        let name = text::host_name(name).ok().and_then(|name| Name::from_wire(&name.wire).ok());
        let Some((served, name)) = name.and_then(|name| Some((self.closest_zone(&name)?, name))) else {
            return Ok(None);
        };
        let Ok(zone) = text::zone_name(&served.name().to_string()) else { return Ok(None) };
        let record = match records.entry(zone.text.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.editor.find(&zone).await?.map(|stored| stored.zone)),
        };
        Ok(record.clone().map(|record| Location { name, zone, record }))
    }

    /// The settings of a location's zone. A zone without any has none in memory.
    fn zone_with_settings(&self, location: &Location) -> Option<Arc<ServedZone>> {
        self.directory.get(&Name::from_wire(&location.zone.wire).ok()?)
    }

    /// Whether the served zone has exactly the owner's addresses.
    fn serves(&self, location: &Location, owner: &NameOwner) -> bool {
        let Some(zone) = self.served_zone(&location.zone) else { return false };
        [("A", rtype::A), ("AAAA", rtype::AAAA), ("CNAME", rtype::CNAME)].into_iter().all(
            |(mnemonic, number)| {
                let served = zone.rrset(&location.name, number).map(|set| text::to_stored(&set));
                let served: BTreeSet<&String> = served.iter().flat_map(|set| &set.data).collect();
                let owned = owner.sets.iter().filter(|set| set.rtype == mnemonic);
                served == owned.flat_map(|set| &set.data).collect()
            },
        )
    }

    /// Locates a name that needs no change, with one read for each zone. `stored` has the service's owners by key.
    pub(super) async fn locate_settled(
        &self,
        service: &str,
        entry: &v1::OwnedName,
        stored: &BTreeMap<String, NameOwner>,
        records: &mut ZoneRecords,
    ) -> Option<Location> {
        let location = self.locate_served(&entry.name, records).await.ok()??;
        let project = entry.project_id.as_str();
        if !project.is_empty() {
            let is_foreign = self.projects.domains()?.conflict(project, &entry.name).is_some();
            // A wildcard also depends on the grants below it.
            if self.zone_with_settings(&location)?.project() != Some(project)
                || is_foreign
                || location.name.is_wildcard()
            {
                return None;
            }
        }
        let owner = stored.get(&location.key())?;
        let mut desired = self.desired_owner(&location, service, entry).ok()?;
        desired.is_confirmed |= owner.is_confirmed;
        (desired == *owner && self.serves(&location, owner)).then_some(location)
    }

    pub(super) async fn check_served(
        &self,
        request: &v1::CheckServedNamesRequest,
    ) -> Result<v1::CheckServedNamesResponse, Status> {
        let mut response = v1::CheckServedNamesResponse::default();
        let mut records = ZoneRecords::new();
        for entry in &request.names {
            let Some(location) = self.locate_served(&entry.name, &mut records).await? else {
                response.unserved_names.push(entry.name.clone());
                continue;
            };
            response.has_lagging_secondary |=
                self.zone_with_settings(&location).is_some_and(|zone| self.has_lagging_secondary(&zone));
            if self.is_published(&location, &request.owner, entry).await? {
                continue;
            }
            response.unserved_names.push(entry.name.clone());
            if request.with_notes {
                response.notes.extend(self.notes_on_new_name(&location, &entry.project_id).await?);
            }
        }
        Ok(response)
    }

    async fn is_published(
        &self,
        location: &Location,
        service: &str,
        entry: &v1::OwnedName,
    ) -> Result<bool, Status> {
        let owner = self.editor.name_owner(location.record.id, location.name.as_wire()).await?;
        let Some(owner) = owner else { return Ok(false) };
        let desired = self.desired_owner(location, service, entry)?.sets;
        Ok(owner.purpose == Purpose::Addresses
            && owner.holder.service == service
            && (desired.is_empty() || desired == owner.sets)
            && self.serves(location, &owner))
    }

    fn has_lagging_secondary(&self, zone: &ServedZone) -> bool {
        let record = &zone.current.record;
        let mut secondaries = zone.current.settings.secondaries.iter();
        secondaries
            .any(|secondary| self.lag_monitor.lag(record.id, secondary.address).serial != Some(record.serial))
    }

    async fn notes_on_new_name(&self, location: &Location, project: &str) -> Result<Vec<String>, Status> {
        let Some(before) = self.served_zone(&location.zone) else { return Ok(Vec::new()) };
        let set = location.set("A", &[EXAMPLE_ADDRESS.to_owned()])?;
        let changes = Vec::from_iter(text::rrset(&set).ok().map(Change::Put));
        let Ok(after) = before.with_changes(&changes) else { return Ok(Vec::new()) };
        let project = Some(project).filter(|project| !project.is_empty());
        self.lost_by_changes(&before, &after, &changes, project).await
    }
}
