//! Saves instances and detached volumes, by reading each from its node.
//!
//! ```text
//! instances/<instance>/disks/<volume>/<GiB>/<MiB>   1 MiB of a disk; an absent file is zeros
//! instances/<instance>/disks-2/…                    the same, if the first read was interrupted
//! instances/<instance>/manifest.json
//! instances/volumes/<volume>/…                      the same for a detached volume
//! ```

mod download;
pub(crate) mod inventory;
pub(crate) mod manifest;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use photon_projects::{Editor, NAMESPACE};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::ReadDisksRequest;
use tonic::Status;

use self::{
    download::Download,
    inventory::{Kind, Nodes, Resource},
    manifest::{MANIFEST_FILE, Manifest, SavedDisk, parse_path},
};
use super::{
    repository::{Reader, Writer},
    scope::{Gap, Scope},
    stores::Stores,
};

/// The directory of each attempt, because files cannot be taken out of a backup.
const ATTEMPT_DIRS: [&str; 2] = ["disks", "disks-2"];

struct Saver<'a> {
    stores: &'a Stores<'a>,
    writer: &'a mut Writer,
    series: &'a str,
    nodes: Nodes,
    /// The instances and volumes that are complete in this backup.
    saved: BTreeSet<String>,
    gaps: Vec<Gap>,
}

/// Adds `instances/` to a backup. Nodes track changes separately for each `series` of backups.
pub(crate) async fn save(
    stores: &Stores<'_>,
    writer: &mut Writer,
    scope: &Scope,
    series: &str,
) -> Result<Vec<Gap>> {
    let projects = Editor::new(stores.open(NAMESPACE.prefix).await?).projects().await?;
    let project_names: BTreeMap<_, _> =
        projects.into_iter().map(|project| (project.id, project.name)).collect();
    let is_in_scope = |resource: &Resource| {
        let project = project_names.get(&resource.project).unwrap_or(&resource.project);
        scope.includes_instance(project, &resource.name, &resource.id)
    };
    let instances = Kind::Instance.list(stores).await?;
    let volumes = Kind::Volume.list(stores).await?;
    let nodes = Nodes::read(stores).await?;
    let mut saver = Saver { stores, writer, series, nodes, saved: BTreeSet::new(), gaps: Vec::new() };
    for instance in instances.iter().filter(|instance| is_in_scope(instance)) {
        saver.save(Kind::Instance, instance).await?;
    }
    let current_volumes = Kind::Volume.list(stores).await?;
    let detached = current_volumes.into_iter().filter(|volume| volume.instance.is_none());
    let detached: BTreeSet<_> = detached.map(|volume| volume.id).collect();
    for volume in &volumes {
        // A volume may have left its instance since the records were saved.
        let is_included = match &volume.instance {
            Some(instance) if saver.saved.contains(instance) => true,
            Some(_) if !detached.contains(&volume.id) => false,
            _ => is_in_scope(volume),
        };
        if is_included && !saver.saved.contains(&volume.id) {
            saver.save(Kind::Volume, volume).await?;
        }
    }
    Ok(saver.gaps)
}

/// Names the instance and disk that a path of a backup belongs to.
pub(crate) async fn describe(reader: &Reader, path: &str) -> Option<String> {
    let (kind, id, volume) = parse_path(path)?;
    let Ok(Some(manifest)) = Manifest::read(reader, &kind.dir(id)).await else {
        return Some(kind.subject("", id));
    };
    let subject = kind.subject(&manifest.name, id);
    let disk =
        manifest.disks.iter().find(|disk| kind == Kind::Instance && Some(disk.volume.as_str()) == volume);
    Some(match disk {
        Some(disk) => format!("{subject}, {}", Kind::Volume.subject(&disk.name, &disk.volume)),
        None => subject,
    })
}

impl Saver<'_> {
    /// Saves one resource, or records it as a gap.
    async fn save(&mut self, kind: Kind, resource: &Resource) -> Result<()> {
        let dir = kind.dir(&resource.id);
        let subject = kind.subject(&resource.name, &resource.id);
        let mut reason = String::new();
        for (attempt, attempt_dir) in ATTEMPT_DIRS.into_iter().enumerate() {
            let Some(node) = kind.locate(self.stores, resource).await? else {
                remark(&format!("{subject} was deleted during the backup, which lacks its data"));
                return Ok(());
            };
            let mut bases = Vec::new();
            if attempt > 0 {
                remark(&format!("reading {subject} again: {reason}"));
            } else {
                bases = self.parent_disks(&dir).await.unwrap_or_default();
            }
            let request = ReadDisksRequest {
                id: resource.id.clone(),
                series: self.series.to_owned(),
                uses_snapshot: attempt > 0,
                ..ReadDisksRequest::default()
            };
            let download = async {
                let client =
                    self.nodes.client(&node).map_err(|error| Status::not_found(error.to_string()))?;
                let download = Download::start(self.writer, client, request, &bases).await?;
                download.run(resource, &format!("{dir}/{attempt_dir}")).await
            };
            let result = Box::pin(download).await;
            reason = match (result, self.writer.flush().await?.pop()) {
                (Ok((manifest, read_mib)), None) => {
                    remark(&format!("{subject}: read {read_mib} MiB"));
                    return self.finish(resource, &dir, manifest).await;
                }
                (Ok(_), Some(unread)) => unread.reason,
                (Err(error), _) if error.is::<Status>() => self.nodes.explain(&node, &error),
                (Err(error), _) => return Err(error),
            };
        }
        self.gaps.push(Gap::new(subject, reason));
        Ok(())
    }

    async fn finish(&mut self, resource: &Resource, dir: &str, manifest: Manifest) -> Result<()> {
        self.writer
            .add_bytes(&format!("{dir}/{MANIFEST_FILE}"), serde_json::to_vec(&manifest)?.into())
            .await?;
        self.saved.insert(resource.id.clone());
        self.saved.extend(manifest.disks.into_iter().map(|disk| disk.volume));
        Ok(())
    }

    /// Returns the parent's disks that are intact, and have the same paths as those of a first attempt.
    async fn parent_disks(&self, dir: &str) -> Option<Vec<SavedDisk>> {
        let parent = self.writer.parent()?;
        if !parent.missing(dir).await.ok()?.is_empty() {
            return None;
        }
        let mut disks = Manifest::read(parent, dir).await.ok()??.disks;
        disks.retain(|disk| disk.dir == format!("{dir}/{}/{}", ATTEMPT_DIRS[0], disk.volume));
        Some(disks)
    }
}
