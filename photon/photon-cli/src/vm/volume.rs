//! `photon vm volume`: manages disks that can be attached to instances.

mod row;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::operator::NonInteractive;
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateVolumeRequest, DeleteVolumeRequest, DetachVolumeRequest, GetVolumeRequest,
    UpdateVolumeRequest, Volume,
};

use self::row::VolumeRow;
use super::{
    Session, check_response, details, import, instance,
    names::Names,
    operation::{self, Wait},
    parse::{self, ExpectedVersion},
    transfer,
};
use crate::{image, outcome::report, question::confirm};

/// Subcommands for volumes.
#[derive(Debug, Subcommand)]
pub(super) enum VolumeCommand {
    /// Create a volume, empty or from an image.
    Create(Create),
    /// Create a volume from a disk image file, without storing an image.
    Import(import::ImportVolume),
    /// List volumes.
    List,
    /// Show a volume.
    Show {
        /// Volume name or ID.
        volume: String,
    },
    /// Grow a volume. An attached instance sees the new size immediately.
    #[command(alias = "grow")]
    Resize {
        /// Volume name or ID.
        volume: String,
        /// New size, e.g. 40G. Cannot shrink.
        #[arg(value_parser = parse::disk)]
        size: u64,
    },
    /// Turn a volume's deletion protection on or off.
    Update {
        /// Volume name or ID.
        volume: String,
        /// Whether to refuse the volume's deletion, also with its instance.
        #[arg(long, value_name = "true|false", required = true)]
        deletion_protection: Option<bool>,
    },
    /// Attach a volume to an instance, which may be running.
    Attach {
        /// Volume name or ID.
        volume: String,
        /// Instance name or ID.
        instance: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Detach a volume. Unmount it in the guest first.
    Detach {
        /// Volume name or ID.
        volume: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Export a volume to a raw file. The volume may be in use.
    Export {
        /// Volume name or ID.
        volume: String,
        /// File to create, e.g. data.raw.
        file: PathBuf,
    },
    /// Move a detached volume to another node.
    Move {
        /// Volume name or ID.
        volume: String,
        /// Destination node. Default: one with capacity.
        node: Option<String>,
    },
    /// Delete a detached volume and its data. Asks for confirmation on a terminal.
    Delete {
        /// Volume name or ID.
        volume: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        expected: ExpectedVersion,
    },
}

/// Specification of a volume.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Volume name.
    name: String,
    /// Volume size, e.g. 100G. Default: the image size.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk, required_unless_present = "image")]
    size: Option<u64>,
    /// Source image name or ID.
    #[arg(long, value_name = "IMAGE", default_value = "", hide_default_value = true)]
    image: String,
    /// Storage pool. Default: the node's data directory.
    #[arg(long, value_name = "POOL", default_value = "", hide_default_value = true)]
    pool: String,
    /// A tag. Repeatable.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    /// Refuse to delete the volume until this is turned off with `photon vm volume update`.
    #[arg(long)]
    deletion_protection: bool,
}

/// Runs a volume subcommand.
pub(super) async fn run(command: VolumeCommand, session: &Session) -> Result<()> {
    match command {
        VolumeCommand::Create(args) => create(args, session).await,
        VolumeCommand::Import(args) => print(Box::pin(import::volume(args, session)).await?, session).await,
        VolumeCommand::List => {
            let volumes = session.compute().volumes().await?;
            let volume_rows = rows(volumes, session).await?;
            session.print_list(&volume_rows).await
        }
        VolumeCommand::Show { volume } => {
            let volume_rows = rows(vec![find(&volume, session).await?], session).await?;
            volume_rows.iter().try_for_each(|row| details::print(row, &row.details(), session.output))
        }
        VolumeCommand::Resize { volume, size } => {
            let request = UpdateVolumeRequest {
                project: session.project(),
                volume: volume.clone(),
                size_bytes: Some(size),
                ..UpdateVolumeRequest::default()
            };
            let response = session.client.volumes().update_volume(session.request(request)).await;
            print(check_response(response, || format!("volume {volume} was not resized"))?, session).await
        }
        VolumeCommand::Update { volume, deletion_protection } => {
            let error_context = format!("volume {volume} was not changed");
            let request = UpdateVolumeRequest {
                project: session.project(),
                volume,
                deletion_protection,
                ..Default::default()
            };
            let response = session.client.volumes().update_volume(session.request(request)).await;
            print(check_response(response, || error_context)?, session).await
        }
        VolumeCommand::Attach { volume, instance, wait } => attach(volume, instance, &wait, session).await,
        VolumeCommand::Detach { volume, wait } => detach(&volume, &wait, session).await,
        VolumeCommand::Export { volume, file } => transfer::export(volume, &file, session).await,
        VolumeCommand::Move { volume, node } => {
            session.compute().move_volume(&volume, node.unwrap_or_default()).await?;
            print(find(&volume, session).await?, session).await
        }
        VolumeCommand::Delete { volume, yes, expected } => {
            confirm(&format!("This deletes volume {volume} and all its data."), yes, NonInteractive::Done)?;
            let project = session.project();
            let expected_version = expected.version;
            let request = DeleteVolumeRequest { project, volume: volume.clone(), expected_version };
            let response = session.client.volumes().delete_volume(session.request(request)).await;
            check_response(response, || format!("volume {volume} was not deleted"))?;
            Ok(report(&format!("deleted {volume}"))?)
        }
    }
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { name, size, image, pool, tags, description, deletion_protection } = args;
    image::catalog::fetch_if_missing(&image, session).await?;
    let request = CreateVolumeRequest {
        project: session.project(),
        name: name.clone(),
        description,
        size_bytes: size.unwrap_or_default(),
        image,
        pool,
        deletion_protection,
        tags: parse::tags(tags),
        ..Default::default()
    };
    let response = session.client.volumes().create_volume(session.request(request)).await;
    print(check_response(response, || format!("volume {name} was not created"))?, session).await
}

async fn attach(volume: String, instance: String, wait: &Wait, session: &Session) -> Result<()> {
    let error_context = format!("instance {instance} could not attach volume {volume}");
    let request = AttachVolumeRequest {
        project: session.project(),
        instance,
        volume: volume.clone(),
        device: String::new(),
    };
    let response = session.client.instances().attach_volume(session.request(request)).await;
    let pending = check_response(response, || error_context.clone())?;
    operation::wait_until_done(pending, wait, session).await.context(error_context)?;
    print(find(&volume, session).await?, session).await
}

async fn detach(name_or_id: &str, wait: &Wait, session: &Session) -> Result<()> {
    let volume = find(name_or_id, session).await?;
    if volume.instance_id.is_empty() {
        // Already detached.
        return print(volume, session).await;
    }
    let project = session.project();
    let instance = volume.instance_id;
    let request = DetachVolumeRequest { project, instance, volume: volume.id };
    let response = session.client.instances().detach_volume(session.request(request)).await;
    let error_context = || format!("volume {name_or_id} was not detached");
    operation::wait_until_done(check_response(response, error_context)?, wait, session)
        .await
        .with_context(error_context)?;
    print(find(name_or_id, session).await?, session).await
}

async fn find(volume: &str, session: &Session) -> Result<Volume> {
    let request = GetVolumeRequest { project: session.project(), volume: volume.to_owned() };
    let response = session.client.volumes().get_volume(session.request(request)).await;
    check_response(response, || format!("volume {volume} cannot be shown"))
}

/// Returns the volume names by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(session.compute().volumes().await?.into_iter().map(|volume| (volume.id, volume.name)).collect())
}

/// Builds output rows, resolving image and instance IDs to names.
async fn rows(volumes: Vec<Volume>, session: &Session) -> Result<Vec<VolumeRow>> {
    let images = image::names(session).await?;
    let instances = instance::names(session).await?;
    Ok(volumes.into_iter().map(|volume| VolumeRow::new(volume, &images, &instances)).collect())
}

/// Shows a volume after a change.
async fn print(volume: Volume, session: &Session) -> Result<()> {
    rows(vec![volume], session).await?.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(subcommand)]
        command: VolumeCommand,
    }

    #[test]
    fn volume_commands_check_required_arguments() {
        let parse = |args: &str| TestCli::try_parse_from(["volume"].into_iter().chain(args.split(' ')));
        for args in
            ["create data --size 100G", "create data --image debian", "grow data 200G", "attach data web"]
        {
            assert!(parse(args).is_ok(), "{args}");
        }
        for invalid_args in ["create data", "create data --size much", "grow data", "attach data", "detach"] {
            assert!(parse(invalid_args).is_err(), "{invalid_args}");
        }
    }
}
