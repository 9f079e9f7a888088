//! `photon vm rebuild`: gives an instance a new boot disk.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::{operator::NonInteractive, output::remark};
use plasmavmc_proto::v1::{ListSnapshotsRequest, RebuildInstanceRequest};

use super::{
    Session, check_response, collect_pages, instance, launch, name_or_id,
    operation::{self, Wait},
    parse::ExpectedVersion,
};
use crate::{image::catalog, question::confirm};

pub(super) const EXAMPLES: &str = "Examples:
  photon vm rebuild web
  photon vm rebuild web --image debian:13 --user-data cloud-config.yaml

The guest shuts down once its node has the image. If anything fails, it keeps its old disk.";

/// Arguments of `photon vm rebuild`.
#[derive(Debug, Args)]
pub(super) struct Rebuild {
    /// Instance name or ID.
    instance: String,
    /// Image name or ID, or a name from the catalog. Default: the instance's image.
    #[arg(long)]
    image: Option<String>,
    /// File with cloud-init user data for the first boot. Default: the instance's user data.
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
    /// Skip confirmation. Required without a terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    expected: ExpectedVersion,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(args: Rebuild, session: &Session) -> Result<()> {
    let Rebuild { instance: name, image, user_data, yes, expected, wait } = args;
    let user_data = user_data.as_deref().map(launch::read_user_data).transpose()?;
    let id = instance::find(&name, session).await?.id;
    let snapshots = snapshot_names(&id, session).await?;
    let mut loss = format!("This deletes the boot disk of instance {name}");
    if !snapshots.is_empty() {
        loss += &format!(", and its snapshots: {}", snapshots.join(", "));
    }
    loss += ". Its volumes stay.";
    // The image may not have been fetched yet, and makes no difference to the list.
    let preview = RebuildInstanceRequest {
        project: session.project(),
        instance: id.clone(),
        image: image.clone().filter(|image| !image.contains(':')).unwrap_or_default(),
        ..RebuildInstanceRequest::default()
    };
    session.announce("Instances/RebuildInstance", &preview).await;
    confirm(&loss, yes, NonInteractive::Refused)?;
    if yes && !snapshots.is_empty() {
        remark(&loss);
    }

    let image = image.unwrap_or_default();
    catalog::fetch_if_missing(&image, session).await?;
    let request = RebuildInstanceRequest {
        project: session.project(),
        instance: id,
        image,
        user_data,
        expected_version: expected.version,
        ..RebuildInstanceRequest::default()
    };
    let response = session.client.instances().rebuild_instance(session.request(request)).await;
    let error_context = || format!("instance {name} was not rebuilt");
    let result = operation::wait_until_done(check_response(response, error_context)?, &wait, session).await;
    instance::print(result.with_context(error_context)?, session).await
}

async fn snapshot_names(instance: &str, session: &Session) -> Result<Vec<String>> {
    let snapshots = collect_pages(async |page_token| {
        let request = ListSnapshotsRequest {
            project: session.project(),
            instance: instance.to_owned(),
            page_token,
            ..ListSnapshotsRequest::default()
        };
        let response = session.client.snapshots().list_snapshots(session.request(request)).await;
        let page = check_response(response, || "the snapshots cannot be listed".to_owned())?;
        Ok((page.snapshots, page.next_page_token))
    });
    Ok(snapshots.await?.iter().map(|snapshot| name_or_id(&snapshot.name, &snapshot.id)).collect())
}
