//! `photon vm volume`: disks that instances have, or could have.

mod row;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::operator::{Alone, confirm};
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateVolumeRequest, DeleteVolumeRequest, DetachVolumeRequest, GetVolumeRequest,
    ListVolumesRequest, UpdateVolumeRequest, Volume,
};

use self::row::VolumeRow;
use super::{
    Session, all, answer, details, instance,
    names::Names,
    operation::{self, Wait},
    parse::{self, Expected},
    transfer,
};
use crate::{image, outcome::report};

/// Subcommands for volumes.
#[derive(Debug, Subcommand)]
pub(super) enum VolumeVerb {
    /// Create a volume, empty or from an image.
    Create(Create),
    /// List volumes.
    List,
    /// Show a volume.
    Show {
        /// Volume name or ID.
        volume: String,
    },
    /// Grow a volume. An attached instance sees the new size immediately.
    Grow {
        /// Volume name or ID.
        volume: String,
        /// New size, e.g. 40G. Cannot shrink.
        #[arg(value_parser = parse::disk)]
        size: u64,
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
        machine: Option<String>,
    },
    /// Delete a detached volume and its data. Asks for confirmation on a terminal.
    Delete {
        /// Volume name or ID.
        volume: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        expected: Expected,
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
    /// A tag. Repeatable.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
}

/// Carries out a verb on volumes.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: VolumeVerb, session: &Session) -> Result<()> {
    match verb {
        VolumeVerb::Create(wanted) => create(wanted, session).await,
        VolumeVerb::List => Ok(session.output.rows(&rows(all_of(session).await?, session).await?)?),
        VolumeVerb::Show { volume } => {
            let found = rows(vec![find(&volume, session).await?], session).await?;
            found.iter().try_for_each(|row| details::print(row, &row.facts(), session.output))
        }
        VolumeVerb::Grow { volume, size } => {
            let request = UpdateVolumeRequest {
                project: session.project(),
                volume: volume.clone(),
                size_bytes: Some(size),
                ..UpdateVolumeRequest::default()
            };
            let grown = session.client.volumes().update_volume(session.request(request)).await;
            print(answer(grown, || format!("volume {volume} was not resized"))?, session).await
        }
        VolumeVerb::Attach { volume, instance, wait } => attach(volume, instance, &wait, session).await,
        VolumeVerb::Detach { volume, wait } => detach(&volume, &wait, session).await,
        VolumeVerb::Export { volume, file } => transfer::export(volume, &file, session).await,
        VolumeVerb::Move { volume, machine } => {
            transfer::move_volume(&volume, machine.unwrap_or_default(), session).await?;
            print(find(&volume, session).await?, session).await
        }
        VolumeVerb::Delete { volume, yes, expected } => {
            confirm(&format!("This deletes volume {volume} with all that is on it."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), expected.version);
            let request = DeleteVolumeRequest { project, volume: volume.clone(), expected_version };
            let deleted = session.client.volumes().delete_volume(session.request(request)).await;
            answer(deleted, || format!("volume {volume} was not deleted"))?;
            Ok(report(&format!("deleted {volume}"))?)
        }
    }
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { name, size, image, tags, description } = wanted;
    let request = CreateVolumeRequest {
        project: session.project(),
        name: name.clone(),
        description,
        size_bytes: size.unwrap_or_default(),
        image,
        tags: parse::tags(tags),
        ..Default::default()
    };
    let created = session.client.volumes().create_volume(session.request(request)).await;
    print(answer(created, || format!("volume {name} was not created"))?, session).await
}

async fn attach(volume: String, instance: String, wait: &Wait, session: &Session) -> Result<()> {
    let failed = format!("instance {instance} did not get volume {volume}");
    let request = AttachVolumeRequest {
        project: session.project(),
        instance,
        volume: volume.clone(),
        device: String::new(),
    };
    let begun = session.client.instances().attach_volume(session.request(request)).await;
    let begun = answer(begun, || failed.clone())?;
    operation::until_done(begun, wait, session).await.context(failed)?;
    print(find(&volume, session).await?, session).await
}

async fn detach(volume: &str, wait: &Wait, session: &Session) -> Result<()> {
    let found = find(volume, session).await?;
    if found.instance_id.is_empty() {
        // That is how it was to be.
        return print(found, session).await;
    }
    let (project, instance) = (session.project(), found.instance_id);
    let request = DetachVolumeRequest { project, instance, volume: found.id };
    let begun = session.client.instances().detach_volume(session.request(request)).await;
    let failed = || format!("volume {volume} was not detached");
    operation::until_done(answer(begun, failed)?, wait, session).await.with_context(failed)?;
    print(find(volume, session).await?, session).await
}

async fn find(volume: &str, session: &Session) -> Result<Volume> {
    let request = GetVolumeRequest { project: session.project(), volume: volume.to_owned() };
    let found = session.client.volumes().get_volume(session.request(request)).await;
    answer(found, || format!("volume {volume} cannot be shown"))
}

async fn all_of(session: &Session) -> Result<Vec<Volume>> {
    all(async |page_token| {
        let request = ListVolumesRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.volumes().list_volumes(session.request(request)).await;
        let page = answer(listed, || "the volumes cannot be listed".to_owned())?;
        Ok((page.volumes, page.next_page_token))
    })
    .await
}

/// The volumes that no instance has, and whose data is on a node.
pub(super) async fn detached_at(machine: &str, session: &Session) -> Result<Vec<Volume>> {
    Ok(all_of(session)
        .await?
        .into_iter()
        .filter(|volume| volume.machine == machine && volume.instance_id.is_empty())
        .collect())
}

/// What the volumes are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of(session).await?.into_iter().map(|volume| (volume.id, volume.name)).collect())
}

/// Rows with the names of images and instances.
async fn rows(volumes: Vec<Volume>, session: &Session) -> Result<Vec<VolumeRow>> {
    let (images, instances) = (image::names(session).await?, instance::names(session).await?);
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
    struct Typed {
        #[command(subcommand)]
        verb: VolumeVerb,
    }

    #[test]
    fn volume_has_a_size_or_an_image() {
        let parse = |words: &str| Typed::try_parse_from(["volume"].into_iter().chain(words.split(' ')));
        for words in
            ["create data --size 100G", "create data --image debian", "grow data 200G", "attach data web"]
        {
            assert!(parse(words).is_ok(), "{words}");
        }
        for wrong in ["create data", "create data --size much", "grow data", "attach data", "detach"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
