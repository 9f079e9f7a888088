//! Finds out which volumes still have files, and decides what to do for each instance.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, Result};
use plasmavmc_proto::v1::FindDisksRequest;
use tokio::time::timeout;

use super::CALL_TIMEOUT;
use crate::backup::{
    instances::{
        inventory::{Kind, Nodes, Resource},
        manifest::{Manifest, SavedDisk},
    },
    repository::Reader,
    scope::Gap,
    stores::Stores,
};

/// The maximum number of volumes in one `FindDisks` call.
const BATCH_MAX: usize = 1_000;

/// An instance or a detached volume, with those of its volumes that have data.
pub(super) struct Unit {
    pub(super) id: String,
    pub(super) subject: String,
    pub(super) node: String,
    volumes: Vec<Resource>,
}

/// The state of a volume's file on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FileState {
    Usable,
    Unusable(String),
}

/// The data in the backup and on the nodes.
#[derive(Default)]
pub(super) struct Survey {
    /// The instances and detached volumes that are complete in the backup.
    pub(super) saved: BTreeSet<String>,
    disks: BTreeMap<String, SavedDisk>,
    /// The existing files, by volume and node.
    files: BTreeMap<String, BTreeMap<String, FileState>>,
    /// The nodes of the cloud that were not inspected. They are assumed to have their files.
    pub(super) unchecked: BTreeSet<String>,
}

/// The work for one unit.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) disks: Vec<SavedDisk>,
    pub(super) gaps: Vec<Gap>,
    /// The command that makes the records use newer data on another node. The backup must not replace that.
    pub(super) adoption: Option<String>,
}

impl Unit {
    pub(super) async fn list(records: &Stores<'_>) -> Result<Vec<Self>> {
        let mut units = BTreeMap::new();
        for instance in Kind::Instance.list(records).await? {
            units.insert(instance.id.clone(), Self::new(Kind::Instance, &instance));
        }
        for volume in Kind::Volume.list(records).await? {
            if volume.instance.is_none() {
                units.insert(volume.id.clone(), Self::new(Kind::Volume, &volume));
            }
            if let Some(unit) = units.get_mut(volume.instance.as_ref().unwrap_or(&volume.id)) {
                unit.volumes.push(volume);
            }
        }
        Ok(units.into_values().collect())
    }

    fn new(kind: Kind, resource: &Resource) -> Self {
        Self {
            id: resource.id.clone(),
            subject: kind.subject(&resource.name, &resource.id),
            node: resource.node.clone().unwrap_or_default(),
            volumes: Vec::new(),
        }
    }
}

impl Survey {
    pub(super) async fn new(reader: Option<&Reader>) -> Result<Self> {
        let mut survey = Self::default();
        let Some(reader) = reader else { return Ok(survey) };
        for (kind, id) in Manifest::list(reader).await? {
            // The disks of a damaged manifest count as missing.
            if let Ok(Some(manifest)) = Manifest::read(reader, &kind.dir(&id)).await {
                survey.disks.extend(manifest.disks.into_iter().map(|disk| (disk.volume.clone(), disk)));
                survey.saved.insert(id);
            }
        }
        Ok(survey)
    }

    /// Adds the files in the data directory of a node that is not running.
    pub(super) fn inspect_dir(&mut self, node: &str, data_dir: &Path) {
        for (dir, suffix) in [("volumes", ".qcow2"), ("volumes/trash", ".deleted")] {
            for entry in fs::read_dir(data_dir.join(dir)).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if let Some((volume, _)) = name.split_once('.').filter(|_| name.ends_with(suffix)) {
                    self.add_file(volume, node, FileState::Usable);
                }
            }
        }
    }

    /// Adds the files of a running node.
    pub(super) async fn inspect_node(&mut self, nodes: &Nodes, node: &str, units: &[Unit]) -> Result<()> {
        let ids: Vec<_> =
            units.iter().flat_map(|unit| &unit.volumes).map(|volume| volume.id.clone()).collect();
        let mut client = nodes.client(node)?;
        for batch in ids.chunks(BATCH_MAX) {
            let response =
                timeout(CALL_TIMEOUT, client.find_disks(FindDisksRequest { volumes: batch.to_vec() })).await;
            let mut response =
                response.with_context(|| format!("node {node} does not answer"))??.into_inner();
            let absent = BTreeSet::from_iter(response.absent);
            for volume in batch.iter().filter(|volume| !absent.contains(*volume)) {
                self.add_file(
                    volume,
                    node,
                    response.unusable.remove(volume).map_or(FileState::Usable, FileState::Unusable),
                );
            }
        }
        Ok(())
    }

    fn add_file(&mut self, volume: &str, node: &str, state: FileState) {
        self.files.entry(volume.to_owned()).or_default().insert(node.to_owned(), state);
    }

    /// Plans the restore of a unit onto `node`. Existing files always stay.
    pub(super) fn plan(&self, unit: &Unit, node: &str) -> Plan {
        let mut plan = Plan::default();
        if self.unchecked.contains(node) {
            return plan;
        }
        for volume in &unit.volumes {
            let id = &volume.id;
            let name = Kind::Volume.subject(&volume.name, id);
            let files = self.files.get(id).cloned().unwrap_or_default();
            let replica = volume.copies.iter().find(|node| self.unchecked.contains(*node));
            match (files.get(node), files.keys().next().or(replica), self.disks.get(id)) {
                (Some(FileState::Usable), ..) => {}
                (Some(FileState::Unusable(reason)), ..) => {
                    let hint = "repair that, or replace it with: photon restore --instance";
                    plan.gaps.push(Gap::new(&unit.subject, format!("{name}: {reason}; {hint}")));
                }
                (None, Some(other), _) => {
                    plan.adoption = Some(format!("photon vm orphan adopt {id} --node {other}"))
                }
                (None, None, Some(disk)) => plan.disks.push(disk.clone()),
                (None, None, None) => {
                    plan.gaps.push(Gap::new(
                        &unit.subject,
                        format!("{name} is neither in the backup nor on a node"),
                    ));
                }
            }
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_used_only_if_no_node_may_have_the_volume() {
        let disk = r#"{"volume":"v","name":"","dir":"","size_bytes":512,"version":"","chunk_count":0,"tpm_state":""}"#;
        let unmounted = FileState::Unusable("not mounted".to_owned());
        // Each result is the number of disks and gaps, and whether an adoption is needed.
        for (is_saved, file, unchecked, expected) in [
            (true, None, "other", (1, 0, false)),
            (false, None, "other", (0, 1, false)),
            (true, None, "home", (0, 0, false)),
            (true, None, "replica", (0, 0, true)),
            (true, Some(("home", FileState::Usable)), "replica", (0, 0, false)),
            (true, Some(("home", unmounted)), "other", (0, 1, false)),
            (true, Some(("moved", FileState::Usable)), "other", (0, 0, true)),
        ] {
            let volume =
                Resource { id: "v".to_owned(), copies: vec!["replica".to_owned()], ..Default::default() };
            let mut unit = Unit::new(Kind::Volume, &volume);
            unit.volumes.push(volume);
            let mut survey = Survey { unchecked: [unchecked.to_owned()].into(), ..Survey::default() };
            survey.disks.extend(is_saved.then(|| ("v".to_owned(), serde_json::from_str(disk).unwrap())));
            if let Some((node, state)) = file {
                survey.add_file("v", node, state);
            }

            let plan = survey.plan(&unit, "home");

            assert_eq!((plan.disks.len(), plan.gaps.len(), plan.adoption.is_some()), expected);
        }
    }
}
