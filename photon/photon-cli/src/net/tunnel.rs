//! `photon net connect`: a TCP connection to a guest through the control API.

use std::{
    io::{self, Read as _},
    thread,
};

use anyhow::{Context as _, Result};
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use prismnet_proto::v1::{OpenTunnelRequest, OpenTunnelResponse};
use tokio::sync::mpsc;
use tonic::{Response, Status, Streaming};

use super::{Session, check_response};
use crate::{connect::PrismNet, terminal::Filter};

const CHUNK_BYTES: usize = 32 << 10;
const CHUNK_QUEUE_CAPACITY: usize = 16;

/// The destination of a tunnel.
#[derive(Debug, Args)]
pub(crate) struct Connect {
    /// Name or ID of the guest's network port.
    pub(crate) port: String,
    /// The TCP port, such as 22.
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) number: u16,
}

impl Connect {
    /// Opens the tunnel, streams `input` to the guest and returns the guest's output.
    ///
    /// Fails with `UNAVAILABLE` if nothing listens on the TCP port, and with `FAILED_PRECONDITION` if the
    /// network blocks the connection.
    pub(crate) async fn open(
        &self,
        client: &PrismNet,
        project: &str,
        input: impl Stream<Item = Vec<u8>> + Send + 'static,
    ) -> Result<Response<Streaming<OpenTunnelResponse>>, Status> {
        let first = OpenTunnelRequest {
            project: project.to_owned(),
            port: self.port.clone(),
            protocol_port: self.number.into(),
            data: Vec::new(),
        };
        let rest = input.map(|data| OpenTunnelRequest { data, ..OpenTunnelRequest::default() });
        client.hosts().open_tunnel(stream::iter([first]).chain(rest)).await
    }
}

/// Copies between the standard streams and a guest until the guest closes the connection.
pub(super) async fn run(target: Connect, session: &Session) -> Result<()> {
    let (sender, mut receiver) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
    // Use a plain thread: a pending read on Tokio's stdin would keep the process from exiting.
    thread::spawn(move || {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = io::stdin().read(&mut chunk)
            && sender.blocking_send(chunk[..count].to_vec()).is_ok()
        {}
    });
    let input = stream::poll_fn(move |context| receiver.poll_recv(context));
    let error_context = || format!("connection to {}:{} failed", target.port, target.number);
    let response = target.open(&session.client, &session.project, input).await;
    let mut output = check_response(response, error_context)?;
    let mut filter = Filter::for_stdout();
    while let Some(message) = output.message().await.with_context(error_context)? {
        filter.print(&message.data)?;
    }
    Ok(())
}
