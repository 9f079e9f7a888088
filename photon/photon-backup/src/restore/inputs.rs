//! The backup and the cloud, as the restore of each service sees them.

use anyhow::Result;
use photon_up::admin::Workspace;

use super::{SINGLE_NODE_NAME, destination::NewName};
use crate::{
    backup::{archive::Archive, repository::Reader, scope::Gap, source::Opened, stores::Stores},
    context::Context,
};

/// The backup that is being restored.
pub(crate) struct Source<'a> {
    pub(crate) workspace: &'a Workspace,
    pub(crate) archive: &'a Archive,
    /// `None` for an archive, which has only metadata.
    pub(crate) reader: Option<&'a Reader>,
    /// The data that was unreadable when the backup was taken.
    pub(super) unsaved: &'a [Gap],
    /// A scratch database with the backup's records of all services, whatever their backend.
    pub(crate) records: &'a Stores<'a>,
}

/// The cloud that receives the backup.
pub(crate) struct Cloud<'a> {
    pub(crate) stores: &'a Stores<'a>,
    pub(crate) is_new_host: bool,
}

/// The kind of restore that is being planned.
#[derive(Clone, Copy)]
pub(crate) enum Mode<'a> {
    /// No service runs, and the old disks may be absent.
    NewHost,
    InPlace(&'a Cloud<'a>),
}

/// One resource to restore into a running cloud.
pub(crate) struct Selection {
    /// The name or ID in the backup.
    pub(crate) name: String,
    /// The ID of its project in the backup.
    pub(crate) project: Option<String>,
    pub(crate) new_name: Option<NewName>,
    pub(crate) dry_run: bool,
    pub(crate) yes: bool,
    /// Whether an older backup should be tried before a partial restore from this one.
    pub(crate) may_skip: bool,
}

impl<'a> Source<'a> {
    pub(super) fn new(workspace: &'a Workspace, backup: &'a Opened, records: &'a Stores<'a>) -> Self {
        Self {
            workspace,
            archive: &backup.archive,
            reader: backup.reader.as_ref(),
            unsaved: &backup.summary.gaps,
            records,
        }
    }

    /// Whether the backup's tree has this directory.
    pub(super) async fn has_dir(&self, name: &str) -> Result<bool> {
        let Some(reader) = self.reader else { return Ok(false) };
        Ok(reader.entry(name).await?.is_some())
    }
}

impl Cloud<'_> {
    /// Returns the operator's context.
    pub(crate) fn context(&self) -> Result<Context> {
        self.stores.admin.context()
    }

    pub(crate) fn node(&self) -> &str {
        self.stores.admin.layout.machine.as_deref().unwrap_or(SINGLE_NODE_NAME)
    }

    /// On a new host, runs a service until the restore ends. It may not be ready yet when this returns.
    pub(crate) fn start(&self, binary: &str, options: &[&str]) -> Result<()> {
        if self.is_new_host {
            self.stores.admin.start_service(binary, options)?;
        }
        Ok(())
    }
}
