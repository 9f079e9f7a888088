//! Reads and changes a zone's settings. A change increments the serial, because it can change the signed
//! records.

use metadata_store::{Commit, MetadataStore as _, StoreError, Version};

use super::{ATTEMPTS_MAX, EditError, Editor, Effect, Stored, ZoneName, back_off, new_commit};
use crate::{
    metadata::{
        decode, keys,
        records::{ChangeRecord, ZoneRecord},
        settings::{Owner, Settings},
    },
    plan::{self, Author},
};

impl Editor {
    /// A zone's settings and the version of their record.
    pub(crate) async fn settings(&self, zone: &Stored) -> Result<(Settings, Version), EditError> {
        self.read(&keys::settings(zone.zone.id)).await
    }

    /// Reads the zone's owner. A zone with unreadable settings counts as the operator's, who can then still
    /// list and delete it.
    pub(crate) async fn owner(&self, zone: &ZoneRecord) -> Result<Option<Owner>, EditError> {
        let record = self.store.get(&keys::settings(zone.id), Version::ABSENT).await?;
        Ok(record.and_then(|record| decode::<Settings>(&record).ok()?.owner))
    }

    /// Like [`Self::owner`]. If the zone is signed and the change involves its longest TTL so far, the commit
    /// also records that TTL, because a rollover must wait for it even after it was lowered.
    pub(super) async fn owner_noting_ttl(
        &self,
        zone: &ZoneRecord,
        effect: Effect<'_>,
        commit: &mut Commit,
    ) -> Result<Option<Owner>, EditError> {
        let key = keys::settings(zone.id);
        let Some(record) = self.store.get(&key, Version::ABSENT).await? else { return Ok(None) };
        let Ok(mut settings) = decode::<Settings>(&record) else { return Ok(None) };
        let (removed, added) = match effect {
            Effect::Changed { removed, added } => (removed, added),
            Effect::Created(sets) | Effect::Replaced(sets) => (&[][..], sets),
            Effect::Deleted => return Ok(settings.owner),
        };
        let ttl_s = removed.iter().chain(added).map(|set| set.ttl_s).fold(zone.soa.ttl_s, u32::max);
        if let Some(dnssec) = settings.dnssec.as_mut().filter(|dnssec| ttl_s > dnssec.caches.longest_ttl_s)
            && commit.writes.iter().all(|write| write.key() != key)
        {
            dnssec.caches.longest_ttl_s = ttl_s;
            plan::replace(commit, key, record.version, &settings)?;
        }
        Ok(settings.owner)
    }

    /// Applies `change` to the settings, retrying on conflict. Returns the new settings and the zone's
    /// version.
    pub(crate) async fn change_settings<E: From<EditError>>(
        &self,
        name: &ZoneName,
        author: &Author,
        change: impl Fn(&mut Settings) -> Result<(), E>,
    ) -> Result<(Settings, Version), E> {
        let _lock = self.lock_zone(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = self.zone(name).await?;
            let (before, version) = self.settings(&stored).await?;
            let mut settings = before.clone();
            change(&mut settings)?;
            if settings == before {
                return Ok((settings, stored.version));
            }
            let (zone, commit) = plan_change(name, stored, &settings, version, author)?;
            match self.commit_zone(&zone, Effect::Changed { removed: &[], added: &[] }, commit).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return Ok((settings, result?)),
            }
        }
        Err(EditError::Contended { zone: name.text.clone() }.into())
    }
}

/// The zone after a change of its settings, and the commit that makes the change.
pub(super) fn plan_change(
    name: &ZoneName,
    stored: Stored,
    settings: &Settings,
    expected: Version,
    author: &Author,
) -> Result<(ZoneRecord, Commit), EditError> {
    let Stored { zone, version } = stored;
    let zone = ZoneRecord { serial: plan::next_serial(zone.serial), change_seq: zone.change_seq + 1, ..zone };
    let Author { actor, comment, at_unix_ms } = author.clone();
    let entry = ChangeRecord {
        serial: zone.serial,
        at_unix_ms,
        actor,
        comment,
        removed: Vec::new(),
        added: Vec::new(),
        unlisted: false,
    };
    let key = keys::settings(zone.id);
    let compares = vec![plan::compare(name.key(), version), plan::compare(key.clone(), expected)];
    let writes =
        vec![plan::put(name.key(), &zone)?, plan::put(key, settings)?, plan::log_entry(&zone, &entry)?];
    Ok((zone, new_commit(compares, writes)))
}
