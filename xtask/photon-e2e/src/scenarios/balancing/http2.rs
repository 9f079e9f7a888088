//! HTTP/2 as curl speaks it, and gRPC in all its forms, between real clients and a real server.

mod echo;
mod floods;
mod secured;

use std::{process::Command, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::stream;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};

use self::echo::{Client, EACH, Echo, FAIL, HANG, JOIN, SPLIT, UNARY};
use super::{NAME, Run, create, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
};

const AT_MOST: Duration = Duration::from_secs(20);
/// Of a call that hangs.
const DEADLINE: Duration = Duration::from_millis(300);

/// What curl gets from a port, with the version that it has spoken.
fn curl(port: u16, how: &str) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}/");
    let version = ["--write-out", " by HTTP/%{http_version}"];
    output(
        Command::new("curl").args(["--silent", "--show-error", "--max-time", "10", how, &url]).args(version),
    )
}

/// One pool has servers of HTTP/1.1, the other one a server of gRPC. To clients that makes no difference.
pub(in crate::scenarios) async fn clients_and_servers_speak_http2_and_grpc(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let members = members(&run.folder, &["one"]).await?;
    let port = create(&cloud, &members)?;
    for (how, expected) in [
        ("--http2-prior-knowledge", "one by HTTP/2"),
        // This asks for an upgrade, which nobody has to grant.
        ("--http2", "one by HTTP/1.1"),
        ("--http1.1", "one by HTTP/1.1"),
    ] {
        let seen = curl(port, how)?;
        ensure!(seen == expected, "{how}: {seen}");
    }
    secured::keeps_to_rfc_9113(&cloud, &run.folder, &members[0].address)?;
    floods::harm_nobody(&cloud, port, "one").await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;

    let echo = Echo::default();
    let (address, _served) = echo.start().await?;
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    let words = ["lb", "create", NAME, "--listen", &listen, "--member", &address, "--protocol", "h2"];
    cloud.photon(&words)?;
    let mut client = Client::connect(port).await?;
    timeout(AT_MOST, all_forms(&mut client)).await.context("a call has no end")??;
    timeout(AT_MOST, ends(&mut client, &echo)).await.context("the server does not know of an end")??;

    cloud.photon(&["lb", "member", "remove", NAME, &address])?;
    let refused = client.ask(UNARY, Request::new("a".to_owned())).await;
    let code = refused.as_ref().map_err(tonic::Status::code);
    ensure!(code == Err(Code::Unavailable), "without a server: {refused:?}");
    say("curl and gRPC got the same through the load balancer as from their servers");
    Ok(())
}

async fn all_forms(client: &mut Client) -> Result<()> {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    ensure!(client.ask(UNARY, Request::new("a b".to_owned())).await? == "a b", "unary");
    let long = "a".repeat(1 << 20);
    ensure!(client.ask(UNARY, Request::new(long.clone())).await? == long, "unary with 1 MiB");

    let many = Request::new(stream::iter(texts(&["a", "b", "c"])));
    let mut joined = client.call(JOIN, many).await?;
    ensure!(joined.message().await?.as_deref() == Some("a b c"), "many messages to the server");

    let mut split = client.call(SPLIT, Request::new(stream::iter(texts(&["a b"])))).await?;
    let seen = [split.message().await?, split.message().await?, split.message().await?];
    ensure!(seen == [Some("a".to_owned()), Some("b".to_owned()), None], "many from the server: {seen:?}");

    let (sender, receiver) = mpsc::channel(1);
    sender.send("first".to_owned()).await?;
    let mut each = client.call(EACH, Request::new(ReceiverStream::new(receiver))).await?;
    ensure!(each.message().await?.as_deref() == Some("first"), "the first of both ways");
    // Nobody waits for the end of anything.
    sender.send("second".to_owned()).await?;
    ensure!(each.message().await?.as_deref() == Some("second"), "the second of both ways");
    drop(sender);
    ensure!(each.message().await?.is_none(), "the end of both ways");

    let failed = client.ask(FAIL, Request::new(String::new())).await;
    let failed = failed.err().context("a call that has to fail has not")?;
    let seen = (failed.code(), failed.message());
    ensure!(seen == (Code::ResourceExhausted, "as it was asked"), "a status alone: {failed:?}");
    Ok(())
}

/// Calls that end before the server has answered: it hears of each.
async fn ends(client: &mut Client, echo: &Echo) -> Result<()> {
    let mut request = Request::new(String::new());
    request.set_timeout(DEADLINE);
    let late = client.ask(HANG, request).await;
    ensure!(late.is_err(), "a call without an answer has ended with {late:?}");
    echo.ended.notified().await;
    echo.hangs.notified().await;

    let hanging = client.ask(HANG, Request::new(String::new()));
    tokio::select! {
        ended = hanging => bail!("a call that hangs has ended with {ended:?}"),
        () = echo.hangs.notified() => {}
    }
    echo.ended.notified().await;
    Ok(())
}
