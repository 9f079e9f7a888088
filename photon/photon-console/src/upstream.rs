//! Connections to the services, with failover to the other nodes of the roster.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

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
    ClientTls, Secret, StartError, Tls,
    audit::FORWARDED_FOR,
    errors::chain,
    https,
    roster::{Roster, RosterNode},
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tonic::{
    Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use crate::{
    error::{Result, invalid},
    login::LoginMethod,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between connection attempts to successive candidates (RFC 8305 §5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const CANDIDATES_MAX: u32 = 8;
const ADDRESS_CACHE_TTL: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOUD: &str = "cloud";
/// The APIs that only voters serve.
const VOTER_APIS: [&str; 2] = [CLOUD, "flaredb"];
const LOG_OUT: &str = "photon.cloud.v1.UserSessions/LogOut";

/// The user for whom a call is made.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) token: Secret,
    /// The browser's address, for the audit log.
    pub(crate) address: IpAddr,
}

impl Interceptor for Caller {
    fn call(&mut self, mut request: tonic::Request<()>) -> std::result::Result<tonic::Request<()>, Status> {
        let bearer = format!("Bearer {}", self.token.expose());
        for (name, value) in [("authorization", bearer), (FORWARDED_FOR, self.address.to_string())] {
            let value =
                value.parse().map_err(|_invalid| Status::unauthenticated("the token is malformed"))?;
            request.metadata_mut().insert(name, value);
        }
        Ok(request)
    }
}

#[derive(Debug)]
pub(crate) struct Upstream {
    /// HTTP/1.1, so that a slow browser cannot exhaust a flow-control window that others share.
    http: Client<HttpsConnector<HttpConnector>, Body>,
    apis: BTreeMap<String, SocketAddr>,
    roster: Option<PathBuf>,
    address_cache: Mutex<AddressCache>,
    tls: ClientTls,
}

/// The address selected for each service, and when it was selected.
type AddressCache = BTreeMap<String, (SocketAddr, Instant)>;

impl Upstream {
    pub(crate) fn new(
        apis: &BTreeMap<String, SocketAddr>,
        roster: Option<PathBuf>,
        node_tls: &Tls,
    ) -> std::result::Result<Self, StartError> {
        let tls = https::client_builder(node_tls.ca_pem())?
            .with_client_cert_resolver(node_tls.client_certificate());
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
        Ok(Self { http, apis: apis.clone(), roster, address_cache: Mutex::default(), tls: node_tls.client() })
    }

    /// Sends a JSON call such as `photon.flashdns.v1.Zones/ListZones` to `node`, or to any node if that is
    /// `None`. Never retries.
    pub(crate) async fn call(&self, caller: &Caller, rpc: &str, node: Option<&str>, body: Bytes) -> Result {
        let service = rpc.split('.').nth(1).unwrap_or_default();
        let address = match node {
            Some(node) => self.address_on_node(service, node)?,
            None => self.locate(service).await?,
        };
        let bearer = format!("Bearer {}", caller.token.expose());
        let request = json_request(address, rpc, caller.address).header(AUTHORIZATION, bearer);
        self.send(service, request.body(body.into()).map_err(invalid)?).await
    }

    /// Calls a voter's `Logins` service. Without a token the call has this node's rights, so it must reach no
    /// other service.
    pub(crate) async fn call_logins(&self, method: LoginMethod, client: IpAddr, body: Bytes) -> Result {
        let rpc = format!("photon.login.v1.Logins/{method:?}");
        // A JSON route passes a header on to its handler only under this prefix.
        let metadata = format!("grpc-metadata-{FORWARDED_FOR}");
        let request =
            json_request(self.locate(CLOUD).await?, &rpc, client).header(metadata, client.to_string());
        self.send(CLOUD, request.body(body.into()).map_err(invalid)?).await
    }

    /// Ends a user's session in the whole cloud.
    pub(crate) async fn log_out(&self, caller: &Caller) -> Result {
        self.call(caller, LOG_OUT, None, Bytes::from_static(b"{}")).await
    }

    pub(crate) async fn send(&self, service: &str, request: Request<Body>) -> Result<Response> {
        let pending = https::send(&self.http, request).map_err(Status::from)?;
        let response = pending.await.map_err(|error| {
            self.address_cache.lock().remove(service);
            let outcome = if error.is_connect() { "" } else { "; a change may have been made" };
            Status::unavailable(format!("{service} does not answer: {}{outcome}", chain(&error)))
        })?;
        Ok(response.map(Body::new))
    }

    /// Opens a new gRPC connection for one streaming call.
    pub(crate) async fn channel(
        &self,
        caller: &Caller,
        service: &str,
    ) -> Result<InterceptedService<Channel, Caller>> {
        let address = self.locate(service).await?;
        let endpoint = self.tls.endpoint(&format!("https://{address}")).map_err(invalid)?;
        Ok(InterceptedService::new(endpoint.connect_lazy(), caller.clone()))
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
        nodes.retain(|node| node.voter || !VOTER_APIS.contains(&service));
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

fn json_request(address: SocketAddr, rpc: &str, client: IpAddr) -> http::request::Builder {
    Request::post(format!("https://{address}/{rpc}"))
        .header(CONTENT_TYPE, "application/json")
        .header(FORWARDED_FOR, client.to_string())
}

async fn probe(address: SocketAddr, delay: Duration) -> Option<SocketAddr> {
    sleep(delay).await;
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok().map(|_| address)
}
