//! Shows the owners of record sets, and keeps calls from changing what they own.

use std::time::Duration;

use flashdns_core::Name;
use flashdns_proto::v1;
use metadata_store::Version;
use photon_records::declarations::dry_run;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{Api, wire};
use crate::{
    editor::ZoneName,
    metadata::{
        keys,
        records::{RecordSetRecord, ZoneRecord},
    },
    owners::{NameOwner, Owners, Purpose},
    plan::SetChange,
    text,
};

/// How long the deletion of a zone waits for the names of resources that were just deleted to follow them.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Api {
    /// Describes stored sets with their owners.
    pub(super) async fn describe_sets(
        &self,
        name: &ZoneName,
        zone: &ZoneRecord,
        sets: Vec<(RecordSetRecord, Version)>,
    ) -> Result<Vec<v1::RecordSet>, Status> {
        let names = sets.iter().filter_map(|(set, _)| Name::parse(&set.name).ok()).collect();
        let owners = self.editor.owners_of(zone.id, &name.wire, names).await?;
        let describe = |(set, version): (RecordSetRecord, Version)| {
            let owner = owners.of(&set).map(|(holder, _)| holder.to_string()).unwrap_or_default();
            v1::RecordSet { owner, ..wire::record_set(set, version) }
        };
        Ok(sets.into_iter().map(describe).collect())
    }

    /// Fails if a change would delete or redirect owned records.
    pub(super) async fn ensure_not_owned(
        &self,
        name: &ZoneName,
        changes: &[SetChange],
    ) -> Result<(), Status> {
        let served = Name::from_wire(&name.wire).ok().and_then(|apex| self.directory.get(&apex));
        let zone = match served {
            Some(served) => served.current.record.id,
            None => self.editor.zone(name).await?.zone.id,
        };
        let names = changes.iter().filter_map(|change| Name::from_wire(&change.owner).ok()).collect();
        let owners = self.editor.owners_of(zone, &name.wire, names).await?;
        if owners.is_empty() {
            return Ok(());
        }
        let names = changes.iter().map(|change| change.owner.as_slice()).collect();
        let basis = self.editor.read_basis(name, self.editor.zone(name).await?, names).await?;
        for SetChange { owner, set, .. } in changes {
            if let Some(objection) = owners.check(&basis.sets_at(owner), set)
                && self.is_enforced(objection.is_confirmed).await
                && !dry_run::skips_taken_name()
            {
                return Err(objection.holder.refuse(format!("{} {}", set.name, set.rtype)).into());
            }
        }
        Ok(())
    }

    /// Fails if a resource of another service has its name in the zone.
    pub(super) async fn ensure_zone_unused(&self, name: &ZoneName) -> Result<(), Status> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while let Some(user) = self.first_user(name).await? {
            if dry_run::skips_taken_name() {
                break;
            }
            if Instant::now() >= deadline {
                let holder = user.holder.owning(false);
                return Err(holder.refuse(format!("the name {} in the zone", user.name)).into());
            }
            sleep(RELEASE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn first_user(&self, name: &ZoneName) -> Result<Option<NameOwner>, Status> {
        let zone = self.editor.zone(name).await?.zone;
        let mut owners = self.editor.name_owners(&keys::name_owners(zone.id)).await?.into_iter();
        match owners.find(|(_, owner)| owner.purpose == Purpose::Addresses) {
            Some((_, owner)) if self.is_enforced(owner.is_confirmed).await => Ok(Some(owner)),
            _ => Ok(None),
        }
    }

    async fn is_enforced(&self, is_confirmed: bool) -> bool {
        is_confirmed || self.owners_gate.require("an owner").await.is_ok()
    }
}

/// The lines of a set in an export. Owned records are comments, so that an import does not make them permanent.
pub(super) fn export_lines(owners: &Owners, set: RecordSetRecord) -> String {
    let Some((holder, owned)) = owners.of(&set) else { return text::zone_file_lines(set) };
    let mut lines = String::new();
    for record in &set.data {
        let line = text::zone_file_lines(RecordSetRecord { data: vec![record.clone()], ..set.clone() });
        lines += &if owned.contains(&record) {
            format!("; {} ; managed by {holder}\n", line.trim_end())
        } else {
            line
        };
    }
    lines
}
