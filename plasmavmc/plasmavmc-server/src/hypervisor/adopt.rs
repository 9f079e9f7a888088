//! Finds guests again that an earlier process has started.

use std::{io, sync::Arc};

use uuid::Uuid;

use super::{Guest, Hypervisor, HypervisorError, SAYS_WHY_WITHIN, folder::Folder};

impl Hypervisor {
    /// What an earlier process has started: a guest that runs, or one that has ended while nobody looked. `None`: there is none, or the machine was
    /// switched off since.
    pub(crate) async fn adopt(&self, id: Uuid) -> Result<Option<Guest>, HypervisorError> {
        let Some(folder) = Folder::find(self.place(id))?.map(Arc::new) else { return Ok(None) };
        if folder.is_apart()? {
            // Nobody has heard of it.
            folder.clear().await?;
            return Ok(None);
        }
        let Some(record) = folder.record()? else {
            return if folder.is_inhabited()? { Err(HypervisorError::Foreign) } else { Ok(None) };
        };
        if folder.is_inhabited()? {
            match Guest::meet(Arc::clone(&folder), record.clone(), &self.0.limits).await {
                // One that listens at sockets which are gone is nobody's, and ends as well.
                Err(HypervisorError::Ended) => folder.vacate(SAYS_WHY_WITHIN).await?,
                met => return met.map(Some),
            }
        }
        self.0.limits.lift(id);
        Ok(folder.ending()?.map(|ending| Guest::late(folder, record, ending)))
    }

    /// Ends a guest, if it runs, whether its process hears anything or not.
    pub(crate) async fn end(&self, id: Uuid) -> io::Result<()> {
        let Some(folder) = Folder::find(self.place(id))? else { return Ok(()) };
        folder.clear().await?;
        folder.forget_ending()
    }
}
