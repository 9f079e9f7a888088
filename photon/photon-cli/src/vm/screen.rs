//! `photon vm screen`: a local port for VNC clients, whose connections go through the API with the caller's
//! token.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{OpenConsoleRequest, OpenConsoleResponse};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tonic::Streaming;

use super::{Session, check_response};

#[derive(Debug, Args)]
pub(super) struct Screen {
    /// Instance name or ID.
    instance: String,
    /// Port to listen on at 127.0.0.1. Default: any free port.
    #[arg(long)]
    port: Option<u16>,
    /// Keep serving clients, one at a time, until interrupted. Any local user can connect.
    #[arg(long)]
    keep: bool,
}

pub(super) async fn run(args: Screen, session: &Session) -> Result<()> {
    // Open the screen once now, so that errors are reported here instead of in the VNC client.
    open(&args.instance, stream::empty(), session).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0)))
        .await
        .context("the port cannot be opened")?;
    remark(&format!("the screen of {} is at vnc://{}", args.instance, listener.local_addr()?));
    loop {
        let (client, _) = listener.accept().await?;
        match relay(client, &args.instance, session).await {
            result if !args.keep => return result,
            Err(error) => remark(&error.to_string()),
            Ok(()) => {}
        }
    }
}

async fn open(
    instance: &str,
    input: impl Stream<Item = OpenConsoleRequest> + Send + 'static,
    session: &Session,
) -> Result<Streaming<OpenConsoleResponse>> {
    let first =
        OpenConsoleRequest { project: session.project(), instance: instance.to_owned(), data: Vec::new() };
    let requests = stream::iter([first]).chain(input);
    let response = session.client.consoles().open_screen(requests).await;
    check_response(response, || format!("the screen of {instance} cannot be opened"))
}

async fn relay(client: TcpStream, instance: &str, session: &Session) -> Result<()> {
    client.set_nodelay(true)?;
    let (reader, mut writer) = client.into_split();
    let input = stream::unfold(reader, |mut reader| async move {
        let mut data = Vec::with_capacity(4 << 10);
        let bytes_read = reader.read_buf(&mut data).await.ok()?;
        let request = OpenConsoleRequest { data, ..Default::default() };
        (bytes_read > 0).then_some((request, reader))
    });
    let mut output = open(instance, input, session).await?;
    while let Some(message) = output.message().await.context("the screen was closed")?
        && writer.write_all(&message.data).await.is_ok()
    {}
    Ok(())
}
