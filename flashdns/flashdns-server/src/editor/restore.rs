//! Restores a single zone, and passes the serials that secondaries have from before a restore.

use std::{net::SocketAddr, sync::Arc};

use metadata_store::{Commit, StoreError};
use photon_projects::domains::normalize;

use super::{EditError, Editor, Effect, Scope, ZoneName, names::denied, settings::plan_change};
use crate::{
    clock,
    metadata::{
        keys,
        records::ZoneRecord,
        settings::{RestoreMarker, Settings},
    },
    plan::{self, Author},
    served_zones::RESTORE_SERIAL_GAP,
};

impl Editor {
    /// Returns an editor whose imports restore the zone that had these settings.
    pub(crate) fn restoring(&self, settings: Settings) -> Editor {
        let scope = match &settings.owner {
            Some(owner) if owner.is_approved => Scope::OperatorIn(owner.project.clone()),
            Some(owner) => Scope::Member(owner.project.clone()),
            None => Scope::Operator,
        };
        Editor { restored: Some(Arc::new(settings)), ..self.scoped(scope) }
    }

    pub(super) fn restored_project(&self) -> Option<&str> {
        Some(&self.restored.as_ref()?.owner.as_ref()?.project)
    }

    /// Checks that the name has no other owner now. For a deleted zone, adds its settings to the commit.
    pub(super) async fn admit_restored(
        &self,
        zone: &ZoneRecord,
        settings: &Settings,
        effect: Effect<'_>,
        commit: &mut Commit,
    ) -> Result<(), EditError> {
        let project = self.restored_project();
        if !matches!(effect, Effect::Created(_)) {
            let owner = self.owner(zone).await?.map(|owner| owner.project);
            return if owner.as_deref() == project {
                Ok(())
            } else {
                Err(denied(&zone.name, "has another owner now"))
            };
        }
        let name = normalize(&zone.name);
        self.fence(&name, commit).await?;
        let owner = self.admit_zone(&zone.name, commit).await?;
        if project.is_none() || self.grants().await?.owner(&name).is_none() {
            let parent_owner = self.enclosing(&name).await?.and_then(|parent| parent.owner);
            if parent_owner.is_some_and(|owner| Some(owner.project.as_str()) != project) {
                return Err(denied(&name, "is in a zone of another project"));
            }
            if let Some(project) = project {
                self.check_foreign_hosts(project, &name).await?;
            }
        }
        let secondaries = settings.secondaries.iter().map(|secondary| secondary.address).collect();
        commit.writes.push(plan::put(keys::restored(zone.id), &RestoreMarker { secondaries })?);
        commit.writes.push(plan::put(keys::settings(zone.id), &Settings { owner, ..settings.clone() })?);
        Ok(())
    }

    /// Raises a restored zone's serial past the one that a secondary serves.
    pub(crate) async fn overtake(
        &self,
        name: &ZoneName,
        secondary: SocketAddr,
        serial: u32,
    ) -> Result<(), EditError> {
        let _guard = self.lock_zone(name).await;
        let mut stored = self.zone(name).await?;
        let key = keys::restored(stored.zone.id);
        let (mut marker, marker_version) = self.read::<RestoreMarker>(&key).await?;
        let raised = serial.wrapping_add(RESTORE_SERIAL_GAP);
        let is_ahead =
            [serial, plan::next_serial(raised)].iter().all(|new| plan::is_newer(*new, stored.zone.serial));
        if !is_ahead || !marker.secondaries.remove(&secondary) {
            return Ok(());
        }
        stored.zone.serial = raised;
        let comment = format!("serial raised past that of secondary {secondary}");
        let author = Author { actor: "flashdns".to_owned(), comment, at_unix_ms: clock::unix_ms() };
        let (settings, version) = self.settings(&stored).await?;
        let (zone, mut commit) = plan_change(name, stored, &settings, version, &author)?;
        plan::replace(&mut commit, key, marker_version, &marker)?;
        match self.commit_zone(&zone, Effect::Changed { removed: &[], added: &[] }, commit).await {
            // The next poll tries again.
            Err(EditError::Store(StoreError::Conflict(_))) => Ok(()),
            result => result.map(drop),
        }
    }
}
