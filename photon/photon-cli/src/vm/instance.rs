//! `photon vm list`, `show`, `update`, `resize` and `delete`: inspects and changes existing instances.

pub(super) mod row;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use photon_runtime::{operator::NonInteractive, output::remark};
use plasmavmc_proto::v1::{
    DeleteInstanceRequest, GetInstanceRequest, Instance, Power, Tags, UpdateInstanceRequest,
    UpdateVolumeRequest,
};

use self::row::InstanceRow;
use super::{
    Session,
    change::NameArgs,
    check_response, details, group,
    hardware::{Devices, Platform},
    lifecycle::Timing,
    names::Names,
    operation::{self, Wait},
    parse::{self, ExpectedVersion},
    volume,
};
use crate::{image, outcome::report, question::confirm, selection::hint};

/// Arguments of `photon vm update`.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Instance name or ID.
    instance: String,
    #[command(flatten)]
    naming: NameArgs,
    /// Whether to restart the instance on another node if its node fails. Applies from the next start.
    #[arg(long, value_name = "true|false")]
    recovers: Option<bool>,
    /// Whether to refuse the instance's deletion.
    #[arg(long, value_name = "true|false")]
    deletion_protection: Option<bool>,
    #[command(flatten)]
    timing: Timing,
    /// Tag; replaces the existing tags. Repeatable; an empty string clears the list.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    #[command(flatten)]
    expected: ExpectedVersion,
    #[command(flatten)]
    devices: Devices,
}

/// The new size of an instance.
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

/// Arguments of `photon vm delete`.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Instance name or ID.
    instance: String,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    expected: ExpectedVersion,
    #[command(flatten)]
    wait: Wait,
}

/// Lists instances.
pub(super) async fn list(node: &str, session: &Session) -> Result<()> {
    let instances = session.compute().instances(node).await?;
    let images = image::names(session).await?;
    let rows: Vec<_> = instances.into_iter().map(|instance| InstanceRow::new(instance, &images)).collect();
    session.print_list(&rows).await
}

/// Prints an instance's details, including the reason if it is not running.
pub(super) async fn show(instance: &str, session: &Session) -> Result<()> {
    let instance = fetch(instance, true, session).await?;
    let images = image::names(session).await?;
    let project = hint::project_of(&instance.project_id);
    let row = InstanceRow::new(instance, &images);
    let volumes = volume::names(session).await?;
    let groups = group::names(session).await?;
    details::print(&row, &row.details(&volumes, &groups, &project), session.output)
}

/// Fetches an instance by name or ID.
pub(crate) async fn find(instance: &str, session: &Session) -> Result<Instance> {
    fetch(instance, false, session).await
}

async fn fetch(instance: &str, checks_references: bool, session: &Session) -> Result<Instance> {
    let request =
        GetInstanceRequest { project: session.project(), instance: instance.to_owned(), checks_references };
    let response = session.client.instances().get_instance(session.request(request)).await;
    check_response(response, || format!("instance {instance} cannot be shown"))
}

/// Updates an instance's name, description, tags, recovery setting or hardware.
pub(super) async fn update(args: Update, session: &Session) -> Result<()> {
    let Update {
        instance,
        naming: NameArgs { name, description },
        recovers,
        deletion_protection,
        timing,
        tags,
        expected,
        devices,
    } = args;
    let request = UpdateInstanceRequest {
        project: session.project(),
        instance: instance.clone(),
        expected_version: expected.version,
        name,
        description,
        recovers,
        deletion_protection,
        shutdown_timeout_s: timing.shutdown_timeout,
        start_order: timing.start_order,
        start_delay_s: timing.start_delay,
        hardware: devices.request(&Platform::default()),
        cdrom: devices.cdrom,
        driver_cdrom: devices.driver_cdrom,
        disk_iops: devices.disk_iops,
        disk_mibps: devices.disk_mibps,
        tags: (!tags.is_empty()).then(|| Tags { tags: parse::tags(tags) }),
        ..UpdateInstanceRequest::default()
    };
    let response = session.client.instances().update_instance(session.request(request)).await;
    let updated_instance = check_response(response, || format!("instance {instance} was not changed"))?;
    print(Some(updated_instance), session).await
}

/// Changes an instance's vCPUs or memory, or grows its boot disk.
pub(super) async fn resize(args: Resize, session: &Session) -> Result<()> {
    let Resize { instance, cpus, memory, disk } = args;
    if let Some(bytes) = disk {
        grow_boot_disk(&instance, bytes, session).await?;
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
    let response = session.client.instances().update_instance(session.request(request)).await;
    let resized_instance = check_response(response, || format!("instance {instance} was not resized"))?;
    let is_off = resized_instance.power() == Power::Off;
    print(Some(resized_instance), session).await?;
    if !is_off {
        let hint = session.command(&["restart", &instance]);
        remark(&format!("{instance} gets its new vCPUs and memory at the next start: {hint}"));
    }
    Ok(())
}

async fn grow_boot_disk(instance: &str, bytes: u64, session: &Session) -> Result<()> {
    let record = find(instance, session).await?;
    let boot_disk = record.volumes.into_iter().next();
    let boot_disk = boot_disk.with_context(|| format!("instance {instance} has no disk to resize"))?;
    let request = UpdateVolumeRequest {
        project: session.project(),
        volume: boot_disk.volume_id,
        size_bytes: Some(bytes),
        ..UpdateVolumeRequest::default()
    };
    let response = session.client.volumes().update_volume(session.request(request)).await;
    check_response(response, || format!("the disk of instance {instance} was not resized")).map(drop)
}

/// Deletes an instance after confirmation, and waits for the deletion to complete.
pub(super) async fn delete(args: Delete, session: &Session) -> Result<()> {
    let Delete { instance, yes, expected, wait } = args;
    let request = DeleteInstanceRequest {
        project: session.project(),
        instance: instance.clone(),
        expected_version: expected.version,
    };
    session.announce("Instances/DeleteInstance", &request).await;
    confirm(
        &format!(
            "This deletes instance {instance} with its snapshots, and the disks that were created with it."
        ),
        yes,
        NonInteractive::Done,
    )?;
    let response = session.client.instances().delete_instance(session.request(request)).await;
    let deletion = check_response(response, || format!("instance {instance} was not deleted"))?;
    let result = operation::wait_until_deleted(deletion, &wait, session).await;
    result.with_context(|| format!("instance {instance} is not gone yet"))?;
    let state = if wait.no_wait { "deleting" } else { "deleted" };
    Ok(report(&format!("{state} {instance}"))?)
}

/// Returns the names of the project's instances by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    let instances = session.compute().instances("").await?;
    Ok(instances.into_iter().map(|instance| (instance.id, instance.name)).collect())
}

/// Prints an instance after a change, if it still exists.
pub(super) async fn print(instance: Option<Instance>, session: &Session) -> Result<()> {
    let Some(instance) = instance else { return Ok(()) };
    let images = image::names(session).await?;
    Ok(session.output.row(&InstanceRow::new(instance, &images))?)
}
