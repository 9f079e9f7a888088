//! `photon net connect`: a TCP connection to a guest through the control API.

use std::{
    error::Error as _,
    io::{self, Read as _},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use photon_runtime::operator::with_progress;
use prismnet_proto::v1::{OpenTunnelRequest, OpenTunnelResponse};
use tokio::{sync::mpsc, time::sleep};
use tonic::{Code, Response, Status, Streaming};

use super::{Session, check_response};
use crate::{connect::PrismNet, convention::duration, failure::GuestSilent, terminal::Filter};

const CHUNK_BYTES: usize = 32 << 10;
const CHUNK_QUEUE_CAPACITY: usize = 16;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The destination of a tunnel.
#[derive(Debug, Args)]
pub(super) struct Connect {
    /// Name or ID of the guest's network port.
    port: String,
    /// The TCP port, such as 22.
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    number: u16,
    /// How long to wait for a guest that does not accept connections yet.
    #[arg(long = "wait", value_name = "DURATION", value_parser = duration::seconds::<u16>, default_value = "0s")]
    wait_s: u16,
}

impl Connect {
    /// Opens the tunnel, streams `input` to the guest and returns the guest's output.
    ///
    /// Fails with `UNAVAILABLE` if nothing listens on the TCP port, and with `FAILED_PRECONDITION` if the
    /// network blocks the connection.
    async fn open(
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
    let deadline = Instant::now() + Duration::from_secs(target.wait_s.into());
    let connect = async {
        loop {
            let (sender, mut receiver) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
            let input = stream::poll_fn(move |context| receiver.poll_recv(context));
            match target.open(&session.client, &session.project, input).await {
                Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                    sleep(RETRY_INTERVAL).await;
                }
                response => return (sender, response),
            }
        }
    };
    let (sender, response) =
        with_progress(connect, || format!("waiting for the guest's port {}", target.number)).await;
    let error_context = || format!("connection to {}:{} failed", target.port, target.number);
    let has_given_up = target.wait_s > 0
        && response
            .as_ref()
            .is_err_and(|status| status.code() == Code::Unavailable && status.source().is_none());
    let mut output = match check_response(response, error_context) {
        Err(error) if has_given_up => return Err(error.context(GuestSilent { wait_s: target.wait_s })),
        result => result?,
    };
    // The input is read only now, so that a failed attempt consumes none.
    // Use a plain thread: a pending read on Tokio's stdin would keep the process from exiting.
    thread::spawn(move || {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = io::stdin().read(&mut chunk)
            && sender.blocking_send(chunk[..count].to_vec()).is_ok()
        {}
    });
    let mut filter = Filter::for_stdout();
    while let Some(message) = output.message().await.with_context(error_context)? {
        filter.print(&message.data)?;
    }
    Ok(())
}
