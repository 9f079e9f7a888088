//! Reads and changes a zone's settings. A change increments the serial, because it can change the signed records.

use metadata_store::{MetadataStore as _, StoreError, Version};

use super::{ATTEMPTS_MAX, EditError, Editor, Stored, ZoneName, commit_of, give_way};
use crate::{
    metadata::{
        decode, keys,
        records::{ChangeRecord, ZoneRecord},
        settings::Settings,
    },
    plan::{self, Author},
};

impl Editor {
    /// A zone's settings and the version of their record.
    pub(crate) async fn settings(&self, zone: &Stored) -> Result<(Settings, Version), EditError> {
        match self.store.get(&keys::settings(zone.zone.id), Version::ABSENT).await? {
            Some(record) => Ok((decode(&record)?, record.version)),
            None => Ok((Settings::default(), Version::ABSENT)),
        }
    }

    /// Applies `change`, again after each conflict. Returns the new settings and the zone's version.
    pub(crate) async fn change_settings<E: From<EditError>>(
        &self,
        name: &ZoneName,
        author: &Author,
        change: impl Fn(&mut Settings) -> Result<(), E>,
    ) -> Result<(Settings, Version), E> {
        let _lock = self.queue(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = self.zone(name).await?;
            let (before, version) = self.settings(&stored).await?;
            let mut settings = before.clone();
            change(&mut settings)?;
            if settings == before {
                return Ok((settings, stored.version));
            }
            match self.write_settings(name, stored, (&settings, version), author).await {
                Err(EditError::Store(StoreError::Conflict(_))) => give_way(attempt).await,
                written => return Ok((settings, written?)),
            }
        }
        Err(EditError::Contended { zone: name.text.clone() }.into())
    }

    async fn write_settings(
        &self,
        name: &ZoneName,
        stored: Stored,
        (settings, expected): (&Settings, Version),
        author: &Author,
    ) -> Result<Version, EditError> {
        let Stored { zone, version } = stored;
        let zone =
            ZoneRecord { serial: plan::next_serial(zone.serial), change_seq: zone.change_seq + 1, ..zone };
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
        Ok(self.commit(commit_of(compares, writes)).await?)
    }
}
