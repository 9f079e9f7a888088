//! Logs in through the OIDC provider, with a browser that is redirected to a loopback port (RFC 8252 §7.3).

use std::{io::Write as _, net::Ipv4Addr, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use percent_encoding::percent_decode_str;
use photon_cluster::login::{
    GetOidcRedirectRequest, LogInWithOidcRequest, NewSession, OidcRedirect, logins_client::LoginsClient,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::transport::Channel;

use super::session::{CLIENT, without_hint};
use crate::{connect::request, output::remark};

/// The lifetime of the voter's ticket.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Browsers open spare connections, on which they send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// How long the voter may wait for the provider.
const PROVIDER_TIME: Duration = Duration::from_secs(20);

pub(super) async fn log_in(
    client: &mut LoginsClient<Channel>,
    port: u16,
    call_timeout: Duration,
) -> Result<NewSession> {
    let call_timeout = call_timeout + PROVIDER_TIME;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener
        .with_context(|| format!("cannot listen on port {port}; choose another with --callback-port"))?;
    let redirect_uri = format!("http://{}/", listener.local_addr()?);
    let redirect =
        client.get_oidc_redirect(request(GetOidcRedirectRequest { redirect_uri }, call_timeout)).await?;
    let OidcRedirect { url, ticket } = redirect.into_inner();
    let state = parameter(&url, "state").context("the voter's URL has no state")?;
    remark("Open this address in a browser on this computer:");
    // `remark` would redact the PKCE challenge, which looks like a key.
    writeln!(std::io::stderr(), "{url}")?;

    let callback = timeout(LOGIN_TIMEOUT, wait_for_callback(&listener, &state)).await;
    let (mut browser, target) =
        callback.context("no browser has finished the login within ten minutes")??;
    let result = match parameter(&target, "code") {
        Some(code) => {
            let message = LogInWithOidcRequest { ticket, state, code, client: CLIENT.to_owned() };
            client.log_in_with_oidc(request(message, call_timeout)).await.map_err(without_hint)
        }
        None => {
            let reason = parameter(&target, "error_description").or_else(|| parameter(&target, "error"));
            Err(anyhow!("the provider has refused the login: {:?}", reason.unwrap_or_default()))
        }
    };
    let text = if result.is_ok() {
        "You are logged in. Close this tab."
    } else {
        "The login has failed. See your terminal."
    };
    respond(&mut browser, "200 OK", text).await;
    Ok(result?.into_inner())
}

/// Returns the first request that has this login's state, and its connection.
async fn wait_for_callback(listener: &TcpListener, state: &str) -> Result<(TcpStream, String)> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let Ok(Some(target)) = timeout(READ_TIMEOUT, read_target(&mut stream)).await else { continue };
        if parameter(&target, "state").as_deref() == Some(state) {
            return Ok((stream, target));
        }
        respond(&mut stream, "404 Not Found", "This is not the login that photon is waiting for.").await;
    }
}

/// Reads the whole head, because closing a socket with unread data resets the connection.
async fn read_target(stream: &mut TcpStream) -> Option<String> {
    let mut lines = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    let request_line = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    request_line.split(' ').nth(1).map(str::to_owned)
}

/// The login's result does not depend on whether the browser reads this.
async fn respond(stream: &mut TcpStream, status: &str, text: &str) {
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: text/plain\r\nconnection: close\r\n");
    let response = format!("{head}content-length: {}\r\n\r\n{text}", text.len());
    stream.write_all(response.as_bytes()).await.ok();
}

fn parameter(url: &str, name: &str) -> Option<String> {
    let (_, query) = url.split_once('?')?;
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_matches_the_whole_name_and_is_decoded() {
        let url = "/?session_state=x&error_description=no+way%2B&state=s";
        assert_eq!(parameter(url, "state").as_deref(), Some("s"));
        assert_eq!(parameter(url, "error_description").as_deref(), Some("no way+"));
        assert_eq!(parameter(url, "error"), None);
    }
}
