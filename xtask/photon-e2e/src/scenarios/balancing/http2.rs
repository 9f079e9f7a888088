//! HTTP/2 with curl, and all four kinds of gRPC calls between a real client and server.

mod echo;
mod floods;
mod tls;

use std::{process::Command, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::stream;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};

use self::echo::{Client, EACH, Echo, FAIL, HANG, JOIN, SPLIT, UNARY};
use super::{NAME, Run, create, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The deadline of a call that never completes.
const DEADLINE: Duration = Duration::from_millis(300);

/// Returns the response body, followed by the HTTP version that curl used.
fn curl(port: u16, version_flag: &str) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}/");
    let version = ["--write-out", " by HTTP/%{http_version}"];
    output(
        Command::new("curl")
            .args(["--silent", "--show-error", "--max-time", "10", version_flag, &url])
            .args(version),
    )
}

/// Tests HTTP/2 clients against an HTTP/1.1 pool, and then against a gRPC pool.
pub(in crate::scenarios) async fn http2_and_grpc_are_proxied(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one"]).await?;
    let port = create(&cloud, &members)?;
    for (version_flag, expected) in [
        ("--http2-prior-knowledge", "one by HTTP/2"),
        // This requests an h2c upgrade, which servers may ignore.
        ("--http2", "one by HTTP/1.1"),
        ("--http1.1", "one by HTTP/1.1"),
    ] {
        let actual = curl(port, version_flag)?;
        ensure!(actual == expected, "{version_flag}: {actual}");
    }
    tls::check_rfc_9113_tls(&cloud, &run.dir, &members[0].address)?;
    floods::check_floods_are_contained(&cloud, port, "one").await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;

    let echo = Echo::default();
    let (address, _server) = echo.start().await?;
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    let args = ["lb", "create", NAME, "--listen", &listen, "--member", &address, "--protocol", "h2"];
    cloud.photon(&args)?;
    let mut client = Client::connect(port).await?;
    timeout(TIMEOUT, check_call_kinds(&mut client)).await.context("a call timed out")??;
    timeout(TIMEOUT, check_cancellation(&mut client, &echo))
        .await
        .context("a cancellation did not reach the server")??;

    cloud.photon(&["lb", "member", "remove", NAME, &address])?;
    let result = client.unary(UNARY, Request::new("a".to_owned())).await;
    let code = result.as_ref().map_err(tonic::Status::code);
    ensure!(code == Err(Code::Unavailable), "without a server: {result:?}");
    print_note("curl and gRPC got the same through the load balancer as from their servers");
    Ok(())
}

async fn check_call_kinds(client: &mut Client) -> Result<()> {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    ensure!(client.unary(UNARY, Request::new("a b".to_owned())).await? == "a b", "unary");
    let long = "a".repeat(1 << 20);
    ensure!(client.unary(UNARY, Request::new(long.clone())).await? == long, "unary with 1 MiB");

    let request = Request::new(stream::iter(texts(&["a", "b", "c"])));
    let mut joined = client.call(JOIN, request).await?;
    ensure!(joined.message().await?.as_deref() == Some("a b c"), "client streaming");

    let mut split = client.call(SPLIT, Request::new(stream::iter(texts(&["a b"])))).await?;
    let actual = [split.message().await?, split.message().await?, split.message().await?];
    ensure!(actual == [Some("a".to_owned()), Some("b".to_owned()), None], "server streaming: {actual:?}");

    let (sender, receiver) = mpsc::channel(1);
    sender.send("first".to_owned()).await?;
    let mut echoes = client.call(EACH, Request::new(ReceiverStream::new(receiver))).await?;
    ensure!(echoes.message().await?.as_deref() == Some("first"), "first bidirectional message");
    // Messages are forwarded without waiting for the end of the stream.
    sender.send("second".to_owned()).await?;
    ensure!(echoes.message().await?.as_deref() == Some("second"), "second bidirectional message");
    drop(sender);
    ensure!(echoes.message().await?.is_none(), "end of the bidirectional stream");

    let failure = client.unary(FAIL, Request::new(String::new())).await;
    let failure = failure.err().context("the failing call succeeded")?;
    let actual = (failure.code(), failure.message());
    ensure!(actual == (Code::ResourceExhausted, "requested failure"), "trailers-only response: {failure:?}");
    Ok(())
}

/// Checks that both an expired deadline and a dropped call cancel the call at the server.
async fn check_cancellation(client: &mut Client, echo: &Echo) -> Result<()> {
    let mut request = Request::new(String::new());
    request.set_timeout(DEADLINE);
    let result = client.unary(HANG, request).await;
    ensure!(result.is_err(), "a call past its deadline returned {result:?}");
    echo.hang_cancelled.notified().await;
    echo.hang_started.notified().await;

    let hanging = client.unary(HANG, Request::new(String::new()));
    tokio::select! {
        outcome = hanging => bail!("a hanging call returned {outcome:?}"),
        () = echo.hang_started.notified() => {}
    }
    echo.hang_cancelled.notified().await;
    Ok(())
}
