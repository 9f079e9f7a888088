//! Works out which names a checked call keeps from resolving.
//!
//! Deleting a record set is the call's purpose, so only the load balancers with that name are affected. A subzone,
//! a delegation or a DNAME also hides record sets that the call does not name, and a zone's new project displaces
//! the names that other projects manage in it.

use std::iter::successors;

use flashdns_core::Name;
use metadata_store::{MetadataStore, Scan, Version};
use photon_records::declarations::{
    Assessor, RecordChange,
    v1::{Assessment, Inquiry, Interruption, Outage},
};
use tonic::Status;

use super::Api;
use crate::{
    editor::EditError,
    metadata::{
        keys,
        records::{RecordSetRecord, ZoneRecord},
        settings::Settings,
    },
    text,
};

const ADDRESS_TYPES: [&str; 3] = ["A", "AAAA", "CNAME"];
/// The parent's side of a delegation.
const DELEGATION_TYPES: [&str; 3] = ["NS", "DS", "DNAME"];

/// Holds the API as the caller sees it, whose own store has the records before the dry run.
pub(super) struct ZoneAssessor(pub(super) Api);

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns a record set of `zone` that is below `cut`, or at it if `includes_cut`. Managed names are left out,
/// because a subzone takes them over and their load balancers report a delegation.
async fn first_hidden(
    store: &dyn MetadataStore,
    zone: &ZoneRecord,
    cut: &[u8],
    includes_cut: bool,
) -> Result<Option<RecordSetRecord>, EditError> {
    let prefix = keys::rows(zone.root);
    let owner = keys::owner(zone.root, cut);
    let path = owner.trim_start_matches(&prefix).trim_end_matches('/');
    let separators = if includes_cut { &["/", "."][..] } else { &["."] };
    for separator in separators {
        let mut rows = store.stream(Scan { begins: format!("{path}{separator}"), ..Scan::under(&prefix) });
        while let Some(row) = rows.try_next().await? {
            let Some(key) = keys::parse_row(&row.key) else { continue };
            let is_delegation = key.owner == cut && DELEGATION_TYPES.contains(&key.mnemonic);
            if !is_delegation
                && store.get(&keys::name_owner(zone.id, &key.owner), Version::ABSENT).await?.is_none()
            {
                return Ok(Some(row.decode()?));
            }
        }
    }
    Ok(None)
}

fn hiding(zone: &ZoneRecord, cause: &str, set: &RecordSetRecord) -> Interruption {
    let reason = format!("{cause} hides record sets, such as {} {}", plain(&set.name), set.rtype);
    Interruption::new("zone", plain(&zone.name), reason)
}

impl ZoneAssessor {
    async fn after_new_zone(
        &self,
        store: &dyn MetadataStore,
        zone: &ZoneRecord,
    ) -> Result<Option<Interruption>, EditError> {
        let Ok(apex) = Name::parse(&zone.name) else { return Ok(None) };
        for ancestor in successors(apex.parent(), Name::parent) {
            let Ok(name) = text::zone_name(&ancestor.to_string()) else { continue };
            let Some(parent) = self.0.editor.find(&name).await? else { continue };
            let hidden = first_hidden(store, &parent.zone, apex.as_wire(), true).await?;
            return Ok(hidden.map(|set| hiding(&parent.zone, "the new zone", &set)));
        }
        Ok(None)
    }

    async fn add_displaced_names(
        &self,
        zone: &ZoneRecord,
        settings: &Settings,
        assessment: &mut Assessment,
    ) -> Result<(), EditError> {
        let Some(owner) = &settings.owner else { return Ok(()) };
        if self.0.editor.owner(zone).await?.is_some_and(|former| former.project == owner.project) {
            return Ok(());
        }
        let cause = format!("zone {} goes to another project", plain(&zone.name));
        for (_, managed) in self.0.editor.name_owners(&keys::name_owners(zone.id)).await? {
            if managed.project.is_empty() || managed.project == owner.project {
                continue;
            }
            let name = plain(&managed.name);
            if managed.holder.service == "fiberlb" {
                assessment.outages.push(Outage::new(format!("name/{name}"), &cause));
            } else {
                let reason = format!("{name} no longer resolves: {cause}");
                assessment.interruptions.push(Interruption::new("zone", plain(&zone.name), reason));
            }
        }
        Ok(())
    }

    async fn find(
        &self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
    ) -> Result<Assessment, EditError> {
        let mut assessment = Assessment::default();
        let Some(change) = changes.iter().find(|change| change.key.starts_with(keys::ZONES)) else {
            return Ok(assessment);
        };
        let Some(zone) = change.after.as_ref().map(|record| record.decode::<ZoneRecord>()).transpose()?
        else {
            let deleted = change.before.as_ref().map(|record| record.decode::<ZoneRecord>()).transpose()?;
            assessment.outages.extend(deleted.map(|zone| Outage::deletion("zone", &zone.name)));
            return Ok(assessment);
        };
        if change.before.is_none() {
            assessment.interruptions.extend(self.after_new_zone(store, &zone).await?);
            return Ok(assessment);
        }
        for change in changes {
            match &change.after {
                Some(settings) if change.key == keys::settings(zone.id) => {
                    self.add_displaced_names(&zone, &settings.decode()?, &mut assessment).await?;
                }
                _ => add_row_change(store, &zone, change, &mut assessment).await?,
            }
        }
        Ok(assessment)
    }
}

async fn add_row_change(
    store: &dyn MetadataStore,
    zone: &ZoneRecord,
    change: &RecordChange,
    assessment: &mut Assessment,
) -> Result<(), EditError> {
    let Some(key) = keys::parse_row(&change.key) else { return Ok(()) };
    match (&change.before, &change.after) {
        (Some(deleted), None) if ADDRESS_TYPES.contains(&key.mnemonic) => {
            for mnemonic in ADDRESS_TYPES {
                if store
                    .get(&keys::record_set(zone.root, &key.owner, mnemonic), Version::ABSENT)
                    .await?
                    .is_some()
                {
                    return Ok(());
                }
            }
            let name = plain(&deleted.decode::<RecordSetRecord>()?.name);
            assessment.outages.push(Outage::new(format!("name/{name}"), "its record is deleted"));
        }
        // If the cloud has a zone of that name, nothing new is hidden.
        (None, Some(created)) if ["NS", "DNAME"].contains(&key.mnemonic) => {
            let is_delegation = key.mnemonic == "NS";
            if is_delegation && store.get(&keys::zone(&key.owner), Version::ABSENT).await?.is_some() {
                return Ok(());
            }
            let name = plain(&created.decode::<RecordSetRecord>()?.name);
            let cause = format!("the {} record at {name}", key.mnemonic);
            let hidden = first_hidden(store, zone, &key.owner, is_delegation).await?;
            assessment.interruptions.extend(hidden.map(|set| hiding(zone, &cause, &set)));
            assessment.outages.extend(
                is_delegation.then(|| Outage::new(format!("zone/{name}"), format!("{cause} hides it"))),
            );
        }
        _ => {}
    }
    Ok(())
}

#[tonic::async_trait]
impl Assessor for ZoneAssessor {
    async fn assess(
        &mut self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        _inquiry: Inquiry,
    ) -> Result<Assessment, Status> {
        Ok(self.find(store, changes).await?)
    }
}
