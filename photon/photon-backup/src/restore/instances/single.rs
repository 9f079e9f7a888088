//! Restores one instance or detached volume into a running cloud.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use photon_client::{
    interruptions::{self, Announcer, Interruption, Service},
    reporter::Reporter,
};
use photon_records::declarations::Mark;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use plasmavmc_proto::v1::{RestartInstanceRequest, RestoreOutcome, RestoreSpec};
use plasmavmc_records::{layout, records::VolumeRecord};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{CALL_TIMEOUT, upload};
use crate::{
    backup::{
        instances::{
            inventory::{Kind, Nodes},
            manifest::{Manifest, SavedDisk},
        },
        repository::Reader,
        scope::Gap,
    },
    connect::PlasmaVmc,
    failure::Misuse,
    restore::{
        Cloud, Selection, Source, Unsuitable,
        destination::{Destination, Identity},
        differences,
    },
    vm,
};

async fn announce_restart(cloud: &Cloud<'_>, id: &str, name: &str, project: &str) -> Result<()> {
    let request = RestartInstanceRequest { instance: id.to_owned(), ..RestartInstanceRequest::default() };
    let restart = vec![Service::PlasmaVmc.call("Instances/RestartInstance", &request)];
    let mut found = Announcer::new(&cloud.context()?).find(vec![restart.into()]).await;
    found.push(Interruption::new("instance", name, "is powered off while its disks are replaced"));
    interruptions::report(&found, project, &Reporter::Terminal);
    Ok(())
}

pub(crate) async fn restore_one(
    source: &Source<'_>,
    cloud: &Cloud<'_>,
    selection: &Selection,
) -> Result<Vec<Gap>> {
    let reader = source.reader.context("this backup has only metadata, and no disks")?;
    let (kind, id, manifest) = find(source, reader, selection).await?;
    let subject = kind.subject(&manifest.name, &id);
    for disk in &manifest.disks {
        if let Some(damage) = reader.missing(&disk.dir).await?.first() {
            let error =
                anyhow!("{subject} is damaged in this backup, and nothing was changed: {}", damage.reason);
            return Err(Unsuitable::because(error));
        }
    }
    let destination = Destination::find(cloud, selection, &manifest.project, &manifest.name).await?;
    let mut spec = new_spec(source, &id, &manifest, &destination).await?;
    let nodes = Nodes::read(cloud.stores).await?;
    let plan = check(&nodes, &spec).await.with_context(|| format!("{subject} cannot be restored"))?;
    let RestoreOutcome { node, replaces, .. } = plan.clone();
    ensure!(
        spec.project_id.is_empty() || plan.project_id == spec.project_id,
        Status::failed_precondition("a restore into another project needs all nodes to be upgraded")
    );
    ensure!(
        !replaces || selection.new_name.is_none(),
        Status::already_exists(format!("{subject} exists; choose another name for --as"))
    );
    let mut notes = plan.notes;
    notes.extend(revoked_keys(cloud, &plan.access_keys).await?);
    print_notes(&notes);
    destination.warn_about_secrets("disks");
    let action = if replaces {
        format!("This powers off {subject}, and replaces its disks. Their newer data and snapshots are lost.")
    } else {
        format!("This restores {subject} on node {node}.")
    };
    remark(&action);
    if replaces && matches!(kind, Kind::Instance) {
        announce_restart(cloud, &id, &manifest.name, &destination.project.name).await?;
    }
    if selection.dry_run {
        return Ok(Vec::new());
    }
    if replaces {
        let question =
            format!("[project {}] To keep the instance as it is, use --as.", destination.project.name);
        confirm(&question, selection.yes, NonInteractive::Refused)?;
    }
    spec.may_replace = replaces;
    let outcome = match upload::send(nodes.client(&node)?, reader, spec, &manifest.disks).await {
        Ok(outcome) => outcome,
        Err(error) => bail!("the restore of {subject} has failed: {}", nodes.explain(&node, &error)),
    };
    let mut later_notes = outcome.notes;
    later_notes.retain(|note| !notes.contains(note));
    print_notes(&later_notes);
    if let Some(operation) = outcome.operation {
        let mut context = cloud.context()?;
        context.plasmavmc_endpoint = nodes.urls.get(&node).cloned();
        let client = PlasmaVmc::from_context(&context, CALL_TIMEOUT.as_secs())?;
        let result = vm::operation::wait(operation, &client, "", &Reporter::Terminal).await.map(drop);
        result.context("the instance was restored, but is not running")?;
    }
    Ok(Vec::new())
}

async fn new_spec(
    source: &Source<'_>,
    id: &str,
    manifest: &Manifest,
    destination: &Destination,
) -> Result<RestoreSpec> {
    let mut spec = upload::new_spec(id, &manifest.disks)?;
    let mut description = manifest.description.clone();
    ensure!(description.is_object(), "the backup's description of {id} is damaged");
    if destination.identity == Identity::Same {
        description["declared"] = marks(source, id, manifest).await?;
    } else {
        spec.new_name.clone_from(&destination.name);
        // An older node would run it in the copy.
        if let Some(user_data) = description.pointer_mut("/instance/first_boot/user_data") {
            *user_data = "".into();
        }
    }
    if destination.identity == Identity::Foreign {
        spec.project_id.clone_from(&destination.project.id);
    }
    spec.description = description.to_string();
    Ok(spec)
}

/// Returns the project files of the resource and its volumes, by their IDs.
async fn marks(source: &Source<'_>, id: &str, manifest: &Manifest) -> Result<Value> {
    let volumes = manifest.disks.iter().map(|disk| (layout::VOLUMES, disk.volume.as_str()));
    let mut marks = BTreeMap::new();
    for (prefix, id) in volumes.chain([(layout::INSTANCES, id)]) {
        let key = format!("{prefix}{}/{id}", manifest.project);
        let found = source.records.scan(&key, |record| Ok(Mark::of(record)?)).await?;
        marks.extend(found.into_values().map(|mark| (id, mark)));
    }
    Ok(serde_json::to_value(marks)?)
}

async fn revoked_keys(cloud: &Cloud<'_>, ids: &[String]) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for id in ids {
        let key = lightningstor_records::keys::access_key(id);
        if cloud.stores.scan(&key, |_record| Ok(Some(()))).await?.is_empty() {
            notes.push(format!("access key {id}, which is in its user data, has been revoked"));
        }
    }
    Ok(notes)
}

fn print_notes(notes: &[String]) {
    if !notes.is_empty() {
        remark(differences::HEADING);
    }
    for note in notes {
        remark(&format!("  {note}"));
    }
}

/// Finds a resource in the backup by its name or ID.
async fn find(
    source: &Source<'_>,
    reader: &Reader,
    selection: &Selection,
) -> Result<(Kind, String, Manifest)> {
    let name = &selection.name;
    let mut resources = unused_volumes(source).await?;
    for (kind, id) in Manifest::list(reader).await? {
        let result = Manifest::read(reader, &kind.dir(&id)).await;
        let result = result.inspect_err(|error| remark(&format!("Warning: {error:#}")));
        if let Ok(Some(manifest)) = result {
            resources.insert(id, (kind, manifest));
        }
    }
    let mut found: Option<(Kind, String, Manifest)> = None;
    for (id, (kind, manifest)) in resources {
        let is_in_project = selection.project.as_ref().is_none_or(|project| *project == manifest.project);
        if name.is_empty() || !is_in_project || (id != *name && manifest.name != *name) {
            continue;
        }
        if let Some((other_kind, other_id, _)) = &found {
            let first = other_kind.subject(name, other_id);
            let second = kind.subject(name, &id);
            bail!(Misuse(format!("the backup has {first} and {second}; use an ID, or --project")));
        }
        found = Some((kind, id, manifest));
    }
    let absent = Status::not_found(format!("the backup has no instance or detached volume {name:?}"));
    found.ok_or_else(|| Unsuitable::because(absent))
}

/// Describes the detached volumes that have never had data, of which a backup has only the records.
async fn unused_volumes(source: &Source<'_>) -> Result<BTreeMap<String, (Kind, Manifest)>> {
    let is_unused = |volume: &VolumeRecord| volume.machine.is_none() && volume.instance.is_none();
    let records = source.records.scan(layout::VOLUMES, |record| Ok(Some(record.decode()?).filter(is_unused)));
    let mut volumes = BTreeMap::new();
    for (key, record) in records.await? {
        let Some((project, id)) = key.trim_start_matches(layout::VOLUMES).split_once('/') else { continue };
        let dir = format!("{}/{id}", Kind::Volume.dir(id));
        let manifest = Manifest {
            project: project.to_owned(),
            disks: vec![SavedDisk { volume: id.to_owned(), dir, ..SavedDisk::default() }],
            description: json!({ "project": project, "boots_kernel": false, "volumes": { id: record }, "ports": [] }),
            name: record.name,
        };
        volumes.insert(id.to_owned(), (Kind::Volume, manifest));
    }
    Ok(volumes)
}

/// Has the first node that answers check the restore. That node also restores a volume without data.
async fn check(nodes: &Nodes, spec: &RestoreSpec) -> Result<RestoreOutcome> {
    let mut reason = "no node runs instances".to_owned();
    for node in nodes.urls.keys() {
        reason = match timeout(CALL_TIMEOUT, nodes.client(node)?.check_restore(spec.clone())).await {
            Err(_elapsed) => format!("node {node} does not answer"),
            Ok(Err(status)) if matches!(status.code(), Code::Unavailable | Code::Unimplemented) => {
                nodes.explain(node, &status.into())
            }
            Ok(result) => {
                let mut outcome = result?.into_inner();
                if outcome.node.is_empty() {
                    outcome.node.clone_from(node);
                }
                return Ok(outcome);
            }
        };
    }
    bail!(Status::unavailable(reason))
}
