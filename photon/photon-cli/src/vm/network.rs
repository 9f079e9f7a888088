//! `photon vm network`: attaches and detaches an instance's network interfaces.

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{AttachInterfaceRequest, DetachInterfaceRequest, InterfaceSpec};

use super::{
    Session, check_response, instance,
    operation::{self, Wait},
    parse,
};

pub(super) const EXAMPLES: &str = "Examples:
  photon vm network attach web backup
  photon vm network attach web shop,address=10.0.0.5,group=web
  photon vm network attach web --port db
  photon vm network detach web backup";

#[derive(Debug, Subcommand)]
pub(super) enum NetworkCommand {
    /// Add a network interface to a running or stopped instance.
    #[command(alias = "add")]
    Attach(Attach),
    /// Remove a network interface. A port that was created for the instance is deleted.
    #[command(alias = "remove")]
    Detach(Detach),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
#[command(override_usage = "photon vm network attach [OPTIONS] <INSTANCE> <NETWORK|--port <PORT>>")]
pub(super) struct Attach {
    /// Instance name or ID.
    instance: String,
    /// Network name or ID, optionally followed by ,address=ADDRESS ,mac=MAC and ,group=GROUP.
    #[arg(value_parser = parse::interface, group = "target")]
    network: Option<InterfaceSpec>,
    /// Existing `photon net` port to attach instead (name or ID). Kept when it is detached.
    #[arg(long, value_name = "PORT", group = "target")]
    port: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Args)]
pub(super) struct Detach {
    /// Instance name or ID.
    instance: String,
    /// The interface's network, port, MAC address or IP address.
    interface: String,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(command: NetworkCommand, session: &Session) -> Result<()> {
    match command {
        NetworkCommand::Attach(args) => attach(args, session).await,
        NetworkCommand::Detach(args) => detach(args, session).await,
    }
}

async fn attach(args: Attach, session: &Session) -> Result<()> {
    let Attach { instance, network, port, wait } = args;
    let interface = Some(InterfaceSpec { port: port.unwrap_or_default(), ..network.unwrap_or_default() });
    let request =
        AttachInterfaceRequest { project: session.project(), instance: instance.clone(), interface };
    let response = session.client.interfaces().attach_interface(session.request(request)).await;
    let context = || format!("the network was not attached to instance {instance}");
    let pending = check_response(response, context)?;
    let updated = operation::wait_until_done(pending, &wait, session).await.with_context(context)?;
    instance::print(updated, session).await?;
    remark("The guest gets the new address by DHCP. Most Linux guests must be configured to request it.");
    Ok(())
}

async fn detach(args: Detach, session: &Session) -> Result<()> {
    let Detach { instance, interface, wait } = args;
    let request =
        DetachInterfaceRequest { project: session.project(), instance: instance.clone(), interface };
    session.announce("Interfaces/DetachInterface", &request).await;
    let response = session.client.interfaces().detach_interface(session.request(request)).await;
    let pending =
        check_response(response, || format!("the network was not detached from instance {instance}"))?;
    let result = operation::wait_until_done(pending, &wait, session).await;
    let updated = result.with_context(|| format!("instance {instance} holds the port until it stops"))?;
    instance::print(updated, session).await
}
