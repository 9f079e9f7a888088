//! Sends one real request to a listener, with the client of the health checks.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use http::StatusCode;
use prismnet_proto::hosts::alias_interface;
use rustls::{
    ClientConfig,
    client::Resumption,
    pki_types::{CertificateDer, ServerName},
};
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    step::{Layer, Step},
    url::{Scheme, Url},
};
use crate::{
    checks::probe::{connect, describe, fetch_status, tls},
    codes::Codes,
    dial,
    plan::{CheckRequest, Listener, Target},
    proxy_protocol::ProxyVersion,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a TCP connection is watched for the member's greeting, or for its end.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Probe<'a> {
    /// The address from which the listener sees the probe.
    pub(super) source: IpAddr,
    /// The status of the response, once there is one.
    pub(super) status: Option<u16>,
    target: Target,
    listener: &'a Listener,
    url: &'a Url,
    /// The connection of [`Self::handshake`].
    tls: Option<TlsStream<TcpStream>>,
}

impl<'a> Probe<'a> {
    /// Sends nothing yet.
    pub(super) fn new(
        destination: Option<SocketAddr>,
        listener: &'a Listener,
        url: &'a Url,
    ) -> Result<Self, Step> {
        let unreachable =
            || Layer::Response.unknown("the node that runs this check cannot reach the listener");
        let address = destination.ok_or_else(unreachable)?;
        let interface = alias_interface(address.ip()).and_then(NonZeroU32::new);
        let route = dial::udp(address, interface).and_then(|socket| socket.local_addr());
        let source = route.map_err(|_no_route| unreachable())?.ip();
        let proxy = listener.is_proxy(source).then_some(ProxyVersion::V1);
        let target = Target { interface, proxy, ..Target::plain(address) };
        Ok(Self { source, status: None, target, listener, url, tls: None })
    }

    /// Returns the certificate that the listener selects for the URL.
    pub(super) async fn handshake(&mut self) -> Result<CertificateDer<'static>, Step> {
        if !self.listener.handling.allows(self.source) {
            let message =
                format!("the listener accepts no connection from the node's address {}", self.source);
            return Err(Layer::Certificate.unknown(message));
        }
        let result = timeout(TIMEOUT, self.connect_tls()).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let stream = result.map_err(|error| {
            Layer::Listener.broken(format!(
                "no TLS connection to {}: {}",
                self.target.address,
                describe(&error)
            ))
        })?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
        self.tls = Some(stream);
        leaf.ok_or_else(|| Layer::Certificate.unknown("the listener presented no certificate"))
    }

    /// `has_healthy_member` decides about a TCP connection on which the member waits for the client.
    pub(super) async fn send(&mut self, has_healthy_member: bool) -> Step {
        let address = self.target.address;
        let result = match self.url.scheme {
            Some(Scheme::Tcp) => timeout(TIMEOUT, self.await_greeting(has_healthy_member)).await,
            _ => timeout(TIMEOUT, Box::pin(self.get())).await,
        };
        match result {
            Ok(Ok(step)) => step,
            Ok(Err(error)) => Layer::Response.broken(format!("{address}: {}", describe(&error))),
            Err(_elapsed) => {
                Layer::Response.unknown(format!("no response from {address} within {TIMEOUT:?}"))
            }
        }
    }

    async fn connect_tls(&self) -> io::Result<TlsStream<TcpStream>> {
        let mut config = ClientConfig::clone(tls::CONFIG.as_ref().map_err(io::Error::other)?);
        // A resumed session has the certificate of an earlier handshake.
        config.resumption = Resumption::disabled();
        let name = ServerName::try_from(self.url.host.clone()).map_err(io::Error::other)?;
        let stream = connect(&self.target).await?;
        Box::pin(TlsConnector::from(Arc::new(config)).connect(name, stream)).await
    }

    async fn get(&mut self) -> io::Result<Step> {
        let request = CheckRequest {
            method: "GET".to_owned(),
            path: self.url.target.clone(),
            host: Some(self.url.authority()),
            codes: Codes::default(),
        };
        if self.tls.is_none() && self.url.scheme == Some(Scheme::Https) {
            self.tls = Some(self.connect_tls().await?);
        }
        let status = match &mut self.tls {
            Some(stream) => fetch_status(stream, &self.target, &request).await?,
            None => fetch_status(connect(&self.target).await?, &self.target, &request).await?,
        };
        self.status = Some(status);
        let reason = StatusCode::from_u16(status).ok().and_then(|code| code.canonical_reason());
        let message = format!("{status} {} from {}", reason.unwrap_or("status"), self.target.address);
        let is_error = status >= StatusCode::BAD_REQUEST.as_u16();
        Ok(if is_error { Layer::Response.broken(message) } else { Layer::Response.ok(message) })
    }

    async fn await_greeting(&self, has_healthy_member: bool) -> io::Result<Step> {
        let address = self.target.address;
        let mut stream = connect(&self.target).await?;
        Ok(match timeout(GREETING_TIMEOUT, stream.read_u8()).await {
            Ok(Ok(_)) => Layer::Response.ok(format!("a member sends data through {address}")),
            Ok(Err(_)) => Layer::Response.broken(format!("{address} closes the connection without data")),
            Err(_) if has_healthy_member => Layer::Response.ok(format!("{address} keeps the connection open")),
            Err(_) => Layer::Response.unknown(format!(
                "{address} keeps the connection open, but neither data nor a health check shows a working member"
            )),
        })
    }
}
