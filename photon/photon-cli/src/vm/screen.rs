//! `photon vm screen`: a local port for VNC clients, whose connections go through the API with the caller's token.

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

use super::{Session, answer};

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

pub(super) async fn run(wanted: Screen, session: &Session) -> Result<()> {
    // A refusal comes now, and not inside the VNC client.
    open(&wanted.instance, stream::empty(), session).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted.port.unwrap_or(0)))
        .await
        .context("the port cannot be opened")?;
    remark(&format!("the screen of {} is at vnc://{}", wanted.instance, listener.local_addr()?));
    loop {
        match relay(listener.accept().await?.0, &wanted.instance, session).await {
            ended if !wanted.keep => return ended,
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
    answer(session.client.consoles().open_screen(stream::iter([first]).chain(input)).await, || {
        format!("the screen of {instance} cannot be opened")
    })
}

async fn relay(client: TcpStream, instance: &str, session: &Session) -> Result<()> {
    client.set_nodelay(true)?;
    let (reader, mut writer) = client.into_split();
    let input = stream::unfold(reader, |mut reader| async move {
        let mut data = Vec::with_capacity(4 << 10);
        (reader.read_buf(&mut data).await.ok()? > 0)
            .then_some((OpenConsoleRequest { data, ..Default::default() }, reader))
    });
    let mut output = open(instance, input, session).await?;
    while let Some(message) = output.message().await.context("the screen was closed")?
        && writer.write_all(&message.data).await.is_ok()
    {}
    Ok(())
}
