//! `photon vm clone`: creates an instance as a copy of another.

use anyhow::{Result, ensure};
use clap::Args;
use plasmavmc_proto::v1::{CloneInstanceRequest, CreateInstanceRequest, GetOperationRequest};

use super::{Session, check_response, launch, transfer};
use crate::{connect::PrismNet, failure::Misuse};

pub(super) const EXAMPLES: &str = "Examples:
  photon vm clone web web-2
  photon vm clone web trial --network lab --memory 1G --off
Size, hardware, pool, networks and security groups default to the source's. The clone gets new addresses.";

/// An instance, and the launch options that override its settings.
#[derive(Debug, Args)]
pub(super) struct CloneArgs {
    /// Name or ID of the instance to copy. It may be running.
    instance: String,
    #[command(flatten)]
    options: launch::Options,
}

/// Copies the instance, and waits until the copy is running.
pub(super) async fn run(args: CloneArgs, session: &Session, networks: Option<PrismNet>) -> Result<()> {
    let CloneArgs { instance, options } = args;
    let wait = options.wait();
    let mut clone =
        launch::request_with_default_key(CreateInstanceRequest::default(), options, networks).await?;
    ensure!(
        !clone.name.is_empty(),
        Misuse(format!("the clone needs a name: photon vm clone {instance} NAME"))
    );
    clone.client_token.clear();
    let name = clone.name.clone();
    let request = CloneInstanceRequest { project: session.project(), instance, clone: Some(clone) };
    let response = session.client.clones().clone_instance(request).await;
    let id = transfer::wait_for_transfer(response, None, format!("instance {name} was not created")).await?;
    let request = session.request(GetOperationRequest { id: format!("{id}.1") });
    let response = session.client.operations().get_operation(request).await;
    let creation = check_response(response, || format!("instance {name} was created, but cannot be shown"))?;
    launch::finish(creation, &wait, session).await
}
