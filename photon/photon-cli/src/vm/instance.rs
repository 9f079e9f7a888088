//! `photon vm list`, `show`, `update`, `resize` and `delete`: instances as wholes.

pub(super) mod row;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use photon_runtime::{
    operator::{Alone, confirm},
    output::remark,
};
use plasmavmc_proto::v1::{
    DeleteInstanceRequest, GetInstanceRequest, Instance, ListInstancesRequest, Power, Tags,
    UpdateInstanceRequest, UpdateVolumeRequest,
};

use self::row::InstanceRow;
use super::{
    Session, all, answer,
    change::Naming,
    details, group,
    hardware::{Devices, Platform},
    names::Names,
    operation::{self, Wait},
    parse::{self, Expected},
    volume,
};
use crate::{image, outcome::report};

/// Changes to an instance while it runs.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Instance name or ID.
    instance: String,
    #[command(flatten)]
    naming: Naming,
    /// Whether to restart the instance on another node if its node fails. Applies from the next start.
    #[arg(long, value_name = "true|false")]
    recovers: Option<bool>,
    /// Tag; replaces the existing tags. Repeatable; an empty string clears the list.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    #[command(flatten)]
    expected: Expected,
    #[command(flatten)]
    devices: Devices,
}

/// What an instance has from now on.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).multiple(true))]
pub(super) struct Resize {
    /// Instance name or ID.
    instance: String,
    /// Number of vCPUs. Applies at the next start.
    #[arg(long, value_name = "NUMBER", group = "what")]
    cpus: Option<u32>,
    /// Memory, e.g. 2G. Applies at the next start.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory, group = "what")]
    memory: Option<u32>,
    /// Boot disk size, e.g. 40G. Cannot shrink. Applies immediately.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk, group = "what")]
    disk: Option<u64>,
}

/// Which instance goes.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Instance name or ID.
    instance: String,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    expected: Expected,
    #[command(flatten)]
    wait: Wait,
}

/// Lists instances.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn list(machine: &str, session: &Session) -> Result<()> {
    let instances = all_of(&session.project, machine, session).await?;
    let images = image::names(session).await?;
    let rows: Vec<_> = instances.into_iter().map(|instance| InstanceRow::new(instance, &images)).collect();
    Ok(session.output.rows(&rows)?)
}

/// Shows an instance with all that it has, and why it does not run.
///
/// # Errors
/// As above.
pub(super) async fn show(instance: &str, session: &Session) -> Result<()> {
    let row = InstanceRow::new(find(instance, session).await?, &image::names(session).await?);
    let (volumes, groups) = (volume::names(session).await?, group::names(session).await?);
    details::print(&row, &row.facts(&volumes, &groups, &session.project), session.output)
}

/// An instance as it is now.
///
/// # Errors
/// As above.
pub(super) async fn find(instance: &str, session: &Session) -> Result<Instance> {
    let request = GetInstanceRequest { project: session.project(), instance: instance.to_owned() };
    let found = session.client.instances().get_instance(session.request(request)).await;
    answer(found, || format!("instance {instance} cannot be shown"))
}

/// Renames or describes an instance.
///
/// # Errors
/// As above.
pub(super) async fn update(wanted: Update, session: &Session) -> Result<()> {
    let Update { instance, naming: Naming { name, description }, recovers, tags, expected, devices } = wanted;
    let request = UpdateInstanceRequest {
        project: session.project(),
        instance: instance.clone(),
        expected_version: expected.version,
        name,
        description,
        recovers,
        hardware: devices.request(&Platform::default()),
        cdrom: devices.cdrom,
        tags: (!tags.is_empty()).then(|| Tags { tags: parse::tags(tags) }),
        ..UpdateInstanceRequest::default()
    };
    let updated = session.client.instances().update_instance(session.request(request)).await;
    print(Some(answer(updated, || format!("instance {instance} was not changed"))?), session).await
}

/// Gives an instance more or less.
///
/// # Errors
/// As above.
pub(super) async fn resize(wanted: Resize, session: &Session) -> Result<()> {
    let Resize { instance, cpus, memory, disk } = wanted;
    if let Some(bytes) = disk {
        grow(&instance, bytes, session).await?;
    }
    if cpus.or(memory).is_none() {
        return print(Some(find(&instance, session).await?), session).await;
    }
    let request = UpdateInstanceRequest {
        project: session.project(),
        instance: instance.clone(),
        cpus,
        memory_mib: memory,
        ..UpdateInstanceRequest::default()
    };
    let resized = session.client.instances().update_instance(session.request(request)).await;
    let resized = answer(resized, || format!("instance {instance} was not resized"))?;
    let is_off = resized.power() == Power::Off;
    print(Some(resized), session).await?;
    if !is_off {
        let next = session.command(&["restart", &instance]);
        remark(&format!("{instance} has its new processors and memory when it is started again: {next}"));
    }
    Ok(())
}

/// Gives the disk that an instance boots from more room.
async fn grow(instance: &str, bytes: u64, session: &Session) -> Result<()> {
    let found = find(instance, session).await?;
    let first = found.volumes.into_iter().next();
    let first = first.with_context(|| format!("instance {instance} has no disk that could grow"))?;
    let request = UpdateVolumeRequest {
        project: session.project(),
        volume: first.volume_id,
        size_bytes: Some(bytes),
        ..UpdateVolumeRequest::default()
    };
    let grown = session.client.volumes().update_volume(session.request(request)).await;
    answer(grown, || format!("the disk of instance {instance} was not resized")).map(drop)
}

/// Deletes an instance, and waits until nothing of it is left.
///
/// # Errors
/// As above, and when the person has thought better of it.
pub(super) async fn delete(wanted: Delete, session: &Session) -> Result<()> {
    let Delete { instance, yes, expected, wait } = wanted;
    confirm(
        &format!("This deletes instance {instance} with its snapshots, and the disks that were made for it."),
        yes,
        Alone::Done,
    )?;
    let request = DeleteInstanceRequest {
        project: session.project(),
        instance: instance.clone(),
        expected_version: expected.version,
    };
    let begun = session.client.instances().delete_instance(session.request(request)).await;
    let begun = answer(begun, || format!("instance {instance} was not deleted"))?;
    let gone = operation::until_gone(begun, &wait, session).await;
    gone.with_context(|| format!("instance {instance} is not gone yet"))?;
    let done = if wait.no_wait { "deleting" } else { "deleted" };
    Ok(report(&format!("{done} {instance}"))?)
}

/// The instances of a project, or all that the caller may know of; with a machine, those that are there.
///
/// # Errors
/// The call's status.
pub(super) async fn all_of(project: &str, machine: &str, session: &Session) -> Result<Vec<Instance>> {
    all(async |page_token| {
        let (project, machine) = (project.to_owned(), machine.to_owned());
        let request = ListInstancesRequest { project, page_size: 0, page_token, machine };
        let listed = session.client.instances().list_instances(session.request(request)).await;
        let page = answer(listed, || "the instances cannot be listed".to_owned())?;
        Ok((page.instances, page.next_page_token))
    })
    .await
}

/// What the instances are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    let instances = all_of(&session.project, "", session).await?;
    Ok(instances.into_iter().map(|instance| (instance.id, instance.name)).collect())
}

/// Shows an instance after a change, if there is one any more.
///
/// # Errors
/// The call's status.
pub(super) async fn print(instance: Option<Instance>, session: &Session) -> Result<()> {
    let Some(instance) = instance else { return Ok(()) };
    let images = image::names(session).await?;
    Ok(session.output.row(&InstanceRow::new(instance, &images))?)
}
