//! Connections to the services, with failover to the other nodes of the roster.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use http::{
    Request,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use parking_lot::Mutex;
use photon_runtime::{
    ClientTls, Secret, StartError,
    client::BearerToken,
    errors::chain,
    roster::{Roster, RosterNode},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring::default_provider,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tonic::{Status, service::interceptor::InterceptedService, transport::Channel};

use crate::error::{Result, invalid};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between connection attempts to successive candidates (RFC 8305 §5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const CANDIDATES_MAX: u32 = 8;
const ADDRESS_CACHE_TTL: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The API that only voters serve.
const CLOUD: &str = "cloud";

#[derive(Debug)]
pub(crate) struct Upstream {
    /// HTTP/1.1, so that a slow browser cannot exhaust a flow-control window that others share.
    http: Client<HttpsConnector<HttpConnector>, Body>,
    apis: BTreeMap<String, SocketAddr>,
    roster: Option<PathBuf>,
    address_cache: Mutex<AddressCache>,
    ca_pem: Vec<u8>,
}

/// The address selected for each service, and when it was selected.
type AddressCache = BTreeMap<String, (SocketAddr, Instant)>;

impl Upstream {
    pub(crate) fn new(
        apis: &BTreeMap<String, SocketAddr>,
        roster: Option<PathBuf>,
        ca_pem: &[u8],
    ) -> std::result::Result<Self, StartError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem).flatten());
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(IDLE_TIMEOUT));
        tcp.set_keepalive_interval(Some(CONNECT_TIMEOUT));
        let http = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(HttpsConnector::from((tcp, tls)));
        Ok(Self {
            http,
            apis: apis.clone(),
            roster,
            address_cache: Mutex::default(),
            ca_pem: ca_pem.to_owned(),
        })
    }

    /// Sends a JSON call such as `photon.flashdns.v1.Zones/ListZones` to `node`, or to any node if that is
    /// `None`. Never retries.
    pub(crate) async fn call(&self, token: &Secret, rpc: &str, node: Option<&str>, body: Bytes) -> Result {
        let service = rpc.split('.').nth(1).unwrap_or_default();
        let address = match node {
            Some(node) => self.address_on_node(service, node)?,
            None => self.locate(service).await?,
        };
        let request = Request::post(format!("https://{address}/{rpc}"))
            .header(AUTHORIZATION, format!("Bearer {}", token.expose()))
            .header(CONTENT_TYPE, "application/json");
        self.send(service, request.body(body.into()).map_err(invalid)?).await
    }

    pub(crate) async fn send(&self, service: &str, request: Request<Body>) -> Result<Response> {
        let response = self.http.request(request).await.map_err(|error| {
            self.address_cache.lock().remove(service);
            let outcome = if error.is_connect() { "" } else { "; a change may have been made" };
            Status::unavailable(format!("{service} does not answer: {}{outcome}", chain(&error)))
        })?;
        Ok(response.map(Body::new))
    }

    /// Opens a new gRPC connection for one client-streaming call.
    pub(crate) async fn channel(
        &self,
        token: &Secret,
        service: &str,
    ) -> Result<InterceptedService<Channel, BearerToken>> {
        let token = Some(token.expose().parse().map_err(invalid)?);
        let tls = ClientTls { ca_pem: Some(self.ca_pem.clone()), identity_pem: None, token };
        let address = self.locate(service).await?;
        let endpoint = tls.endpoint(&format!("https://{address}")).map_err(invalid)?;
        Ok(InterceptedService::new(endpoint.connect_lazy(), tls.bearer()))
    }

    /// Returns the service's address on the first node that accepts a connection, preferring the local node.
    async fn locate(&self, service: &str) -> Result<SocketAddr> {
        let local = self.local_address(service)?;
        if let Some((address, _)) = self
            .address_cache
            .lock()
            .get(service)
            .filter(|(_, cached_at)| cached_at.elapsed() < ADDRESS_CACHE_TTL)
        {
            return Ok(*address);
        }
        let mut nodes = self.nodes();
        nodes.retain(|node| node.voter || service != CLOUD);
        nodes.sort_by_key(|node| node.address != local.ip());
        let mut probes = FuturesUnordered::new();
        for (rank, node) in (0..CANDIDATES_MAX).zip(nodes) {
            probes.push(probe(SocketAddr::new(node.address, local.port()), CONNECTION_ATTEMPT_DELAY * rank));
        }
        while let Some(probe_result) = probes.next().await {
            if let Some(address) = probe_result {
                self.address_cache.lock().insert(service.to_owned(), (address, Instant::now()));
                return Ok(address);
            }
        }
        Ok(local)
    }

    fn address_on_node(&self, service: &str, name: &str) -> Result<SocketAddr> {
        let node = self.nodes().into_iter().find(|node| node.name == name);
        let node = node.ok_or_else(|| Status::not_found(format!("no node is called {name:?}")))?;
        Ok(SocketAddr::new(node.address, self.local_address(service)?.port()))
    }

    fn local_address(&self, service: &str) -> Result<SocketAddr> {
        Ok(*self
            .apis
            .get(service)
            .ok_or_else(|| Status::not_found(format!("console.apis has no {service:?}")))?)
    }

    fn nodes(&self) -> Vec<RosterNode> {
        self.roster.as_deref().and_then(|file| Roster::read(file).ok()).unwrap_or_default().machines
    }
}

async fn probe(address: SocketAddr, delay: Duration) -> Option<SocketAddr> {
    sleep(delay).await;
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok().map(|_| address)
}
