//! Restores one bucket, zone, instance or namespace into a running cloud.

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use photon_client::session::selected_project;
use photon_projects::{EditError, Editor, NAMESPACE};
use photon_up::admin::Workspace;

use super::{
    Cloud, DRY_RUN_RESULT, Restore, Selection, Source, Unsuitable, destination::NewName, gaps, instances,
    namespaces, objects, transfer, zones,
};
use crate::{
    backup::{
        RESTORE_JOURNAL,
        namespaces::Namespaces,
        source::Opened,
        stores::{StoreMap, Stores},
    },
    outcome::report,
};

const LATER_CHANGES_HINT: &str =
    "To get those objects as they were in the backup, restore the bucket under a new name with --as.";

/// The options that select one resource.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("resource").conflicts_with_all(["rebuild", "address", "workers", "with_revoked"])))]
pub(super) struct ResourceOptions {
    /// Restore only this bucket, into the running cloud.
    #[arg(long, value_name = "NAME", group = "resource")]
    bucket: Option<String>,
    /// Restore only this DNS zone, into the running cloud.
    #[arg(long, value_name = "NAME", group = "resource")]
    zone: Option<String>,
    /// Restore only this instance or detached volume, into the running cloud.
    #[arg(long, visible_alias = "volume", value_name = "NAME", group = "resource")]
    instance: Option<String>,
    /// Restore only this database namespace, into the running cloud.
    #[arg(long, value_name = "NAME", group = "resource")]
    namespace: Option<String>,
    /// The project that owns the resource in the backup. Default: the selected project.
    #[arg(long, value_name = "NAME", requires = "resource")]
    project: Option<String>,
    /// Restore the resource as a copy with this name. With PROJECT, into that project and without its grants
    /// and keys.
    #[arg(long = "as", value_name = "[PROJECT/]NAME", requires = "resource")]
    new_name: Option<NewName>,
}

impl ResourceOptions {
    pub(super) fn name(&self) -> Option<&str> {
        [&self.bucket, &self.zone, &self.instance, &self.namespace].into_iter().find_map(Option::as_deref)
    }

    /// The namespaces of the backup that the restore may need.
    pub(super) fn namespaces(&self) -> Namespaces {
        if self.bucket.is_some() {
            Namespaces::Service(lightningstor_records::layout::NAMESPACE)
        } else if self.zone.is_some() {
            Namespaces::Service(flashdns_records::layout::NAMESPACE)
        } else if let Some(name) = self.namespace.clone() {
            Namespaces::Database { project_id: None, name }
        } else if self.instance.is_some() {
            Namespaces::Service(plasmavmc_records::layout::NAMESPACE)
        } else {
            Namespaces::All
        }
    }
}

pub(super) async fn run(
    workspace: &Workspace,
    backup: &Opened,
    restore: &Restore,
    name: &str,
    may_skip: bool,
) -> Result<()> {
    ensure!(
        !workspace.is_rebuilding() && !workspace.data().join(RESTORE_JOURNAL).exists(),
        "a restore of the whole cloud was interrupted; run it again first"
    );
    let admin = workspace.admin()?;
    ensure!(admin.is_running(), "the cloud is not running; start it with `photon up`");
    let live = Stores::locate(&admin).await?;
    let cloud = Cloud { stores: &live, is_new_host: false };
    let scratch_admin = workspace.scratch()?;
    let scratch = Stores::new(&scratch_admin, StoreMap::new())?;
    let source = Source::new(workspace, backup, &scratch);
    let options = &restore.only;
    if options.namespace.is_some() {
        // Many projects may have a namespace with this name.
        transfer::load_part(&source, &Namespaces::ProjectsOnly)?;
    } else {
        Box::pin(transfer::load(&source, &options.namespaces())).await?;
    }
    gaps::print(gaps::UNSAVED, source.unsaved);
    let project = match options.project.as_deref().or_else(|| selected_project()) {
        Some(project) => Some(resolve_project(&scratch, project).await?),
        None => None,
    };
    let selection = Selection {
        name: name.to_owned(),
        project,
        new_name: options.new_name.clone(),
        dry_run: restore.dry_run,
        yes: restore.yes,
        may_skip: may_skip && !restore.allow_incomplete,
    };
    let restored = options.new_name.as_ref().map_or(name, |new_name| &new_name.name);
    let mut success = format!("Restored {restored}.");
    let mut hints = Vec::new();
    let gaps = if options.bucket.is_some() {
        let differences = Box::pin(objects::restore_one(&source, &cloud, &selection)).await?;
        if differences.has_later_changes {
            success = format!("Restored {restored}, but kept the later changes listed above.");
            hints.push(LATER_CHANGES_HINT.to_owned());
        }
        differences.gaps
    } else if options.zone.is_some() {
        Box::pin(zones::restore_one(&source, &cloud, &selection)).await?
    } else if options.namespace.is_some() {
        Box::pin(namespaces::restore_one(&source, &cloud, &selection)).await?;
        Vec::new()
    } else {
        Box::pin(instances::restore_one(&source, &cloud, &selection)).await?
    };
    if restore.dry_run {
        gaps::print("The backup lacks:", &gaps);
        ensure!(gaps.is_empty() || restore.allow_incomplete, "the restore would be incomplete");
        return Ok(report(DRY_RUN_RESULT)?);
    }
    gaps::conclude(&gaps, restore.allow_incomplete, &success, &hints)
}

/// Returns the ID that the project has in the backup.
async fn resolve_project(backup: &Stores<'_>, name: &str) -> Result<String> {
    let projects = Editor::new(backup.open(NAMESPACE.prefix).await?);
    match projects.project(name).await.context("cannot find the project in the backup") {
        Err(error) if matches!(error.downcast_ref(), Some(EditError::Missing { .. })) => {
            Err(Unsuitable::because(error))
        }
        result => Ok(result?.id),
    }
}
