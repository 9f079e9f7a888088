//! Moves a zone between the operator and projects.

use metadata_store::{Scan, StoreError, Version};
use photon_records::scan_all;

use super::{ATTEMPTS_MAX, EditError, Editor, ZoneName, accounts::project_closed, back_off, names, settings};
use crate::{
    metadata::{
        decode, keys,
        projects::{Account, ZoneSize, stored_bytes},
        records::ZoneRecord,
        settings::{Owner, Settings},
    },
    plan::{self, Author},
};

impl Editor {
    /// Gives a zone to a project, or with `None` to the operator. Returns the zone's version.
    pub(crate) async fn assign(
        &self,
        name: &ZoneName,
        project: Option<&str>,
        author: &Author,
    ) -> Result<Version, EditError> {
        if let Some(project) = project {
            names::check_grant(&self.grants().await?, project, &name.text)?;
        }
        let _guard = self.lock_zone(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            match self.try_assign(name, project, author).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return result,
            }
        }
        Err(EditError::Contended { zone: name.text.clone() })
    }

    async fn try_assign(
        &self,
        name: &ZoneName,
        project: Option<&str>,
        author: &Author,
    ) -> Result<Version, EditError> {
        let stored = self.zone(name).await?;
        let (mut settings, version) = self.settings(&stored).await?;
        let owner = project.map(|project| Owner { project: project.to_owned(), is_approved: true });
        if settings.owner == owner {
            return Ok(stored.version);
        }
        let former_owner = std::mem::replace(&mut settings.owner, owner);
        let former_owner = former_owner.filter(|former_owner| Some(former_owner.project.as_str()) != project);
        if former_owner.is_some() {
            revoke_keys(&mut settings);
        }
        let (zone, mut commit) = settings::plan_change(name, stored, &settings, version, author)?;
        if let Some(former_owner) = former_owner {
            let key = keys::account(&former_owner.project);
            let (mut account, version) = self.read::<Account>(&key).await?;
            account.zones.remove(&zone.name);
            plan::replace(&mut commit, key, version, &account)?;
        }
        if let Some(project) = project {
            let size = self.measure(&zone).await?;
            let key = keys::account(project);
            let (mut account, version) = self.read::<Account>(&key).await?;
            if account.is_closed {
                return Err(project_closed());
            }
            account.zones.insert(zone.name, size);
            account.raise_limits_to_usage();
            plan::replace(&mut commit, key, version, &account)?;
        }
        Ok(self.commit(commit).await?)
    }

    async fn measure(&self, zone: &ZoneRecord) -> Result<ZoneSize, StoreError> {
        let rows = Scan::under(keys::rows(zone.root));
        let sizes = scan_all(&self.store, &rows, |row| stored_bytes(&[&decode(row)?])).await?;
        Ok(ZoneSize { record_sets: zone.record_sets, bytes: sizes.iter().sum() })
    }
}

/// The former project knows the zone's TSIG secrets. Only the secondaries' keys stay, and only for transfers.
fn revoke_keys(settings: &mut Settings) {
    let Settings { tsig_keys, secondaries, .. } = settings;
    tsig_keys.retain(|key| secondaries.iter().any(|secondary| secondary.key.as_ref() == Some(&key.name)));
    for key in tsig_keys {
        key.update = false;
    }
}
