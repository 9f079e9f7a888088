//! The internal HTTP server behind metrics listeners.
//!
//! This process's workers forward client requests to it over loopback, with a PROXY header that identifies
//! the listener. All data comes from memory, so metrics stay available while the metadata store is down.

use std::{convert::Infallible, io, net::SocketAddr, time::Duration};

use fiberlb_http::{HEAD_BYTES_MAX, Request};
use futures::stream::{FuturesUnordered, StreamExt as _};
use metadata_store::StoreError;
use photon_runtime::{BoxError, Context, errors::chain};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{sleep, timeout},
};

use super::exports::{ExportedBalancer, Exports};
use crate::{api::octavia::metrics, nodes::NodeCache, proxy_protocol, workers::Scoreboard};

const PATH: &str = "/metrics";
/// The maximum number of concurrent connections. Others wait in the backlog.
const CONCURRENCY: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Includes the PROXY header.
const REQUEST_BYTES_MAX: usize = HEAD_BYTES_MAX + proxy_protocol::BYTES_MAX;
/// The delay after an accept error.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq)]
struct ScrapeRequest {
    /// The listener address that the client connected to.
    destination: SocketAddr,
    path: String,
    is_head: bool,
}

#[derive(Debug)]
struct Exporter {
    exports: watch::Receiver<Exports>,
    nodes: NodeCache,
}

/// Spawns the server for the metrics listeners of `scoreboard`. It runs until shutdown.
pub(crate) fn spawn_exporter(scoreboard: &Scoreboard, nodes: &NodeCache, context: &Context) {
    let exporter = Exporter { exports: scoreboard.subscribe_exports(), nodes: nodes.clone() };
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn("metrics exporter", async move {
        shutdown.run_until_cancelled(exporter.run()).await.unwrap_or(Ok(()))
    });
}

impl Exporter {
    async fn run(mut self) -> io::Result<()> {
        // If no plan ever has a socket, there is nothing to serve.
        let Some(socket) = self.wait_for_socket().await else { return Ok(()) };
        let socket = TcpListener::from_std(socket?)?;
        match self.serve(&socket).await {}
    }

    /// Waits for a plan that has the exporter's socket, and clones the socket.
    async fn wait_for_socket(&mut self) -> Option<io::Result<std::net::TcpListener>> {
        let exports = self.exports.wait_for(|exports| exports.socket().is_some()).await.ok()?;
        exports.socket().map(std::net::TcpListener::try_clone)
    }

    async fn serve(&self, socket: &TcpListener) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = socket.accept(), if connections.len() < CONCURRENCY => match accepted {
                    Ok((client, _)) => connections.push(timeout(REQUEST_TIMEOUT, self.handle_connection(client))),
                    Err(error) => {
                        tracing::warn!(%error, "could not accept a metrics connection");
                        sleep(ACCEPT_BACKOFF).await;
                    }
                },
                Some(result) = connections.next() => {
                    if let Ok(Err(error)) = result {
                        tracing::debug!(error = %chain(error.as_ref()), "could not serve a metrics request");
                    }
                }
            }
        }
    }

    /// Serves one request and closes the connection.
    async fn handle_connection(&self, mut client: TcpStream) -> Result<(), BoxError> {
        let mut input = Vec::with_capacity(1 << 10);
        let scrape = loop {
            if let Some(scrape) = parse_request(&input)? {
                break scrape;
            }
            if input.len() >= REQUEST_BYTES_MAX || client.read_buf(&mut input).await? == 0 {
                return Err("the request is incomplete or too large".into());
            }
        };
        client.write_all(self.build_response(&scrape).await.as_bytes()).await?;
        Ok(client.shutdown().await?)
    }

    async fn build_response(&self, scrape: &ScrapeRequest) -> String {
        let balancer = self.exports.borrow().balancer_at(scrape.destination).cloned();
        let (status, body) = match balancer.filter(|_| scrape.path == PATH) {
            Some(balancer) => match self.render_metrics(&balancer).await {
                Ok(metrics) => ("200 OK", metrics),
                Err(error) => ("503 Service Unavailable", format!("{}\n", chain(&error))),
            },
            None => ("404 Not Found", format!("The metrics are at {PATH}.\n")),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nCache-Control: no-cache\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        if scrape.is_head { head } else { head + &body }
    }

    async fn render_metrics(&self, balancer: &ExportedBalancer) -> Result<String, StoreError> {
        let tree = balancer.tree();
        let nodes = self.nodes.living().await?;
        let listeners = tree.listeners.iter().map(|listener| listener.id).collect();
        let sums = self.nodes.traffic_totals(&listeners).await?;
        Ok(metrics::render(&tree, &nodes, &sums))
    }
}

/// Parses the PROXY header and the request head. Returns `None` if they are incomplete.
fn parse_request(input: &[u8]) -> Result<Option<ScrapeRequest>, BoxError> {
    let Some(header) = proxy_protocol::read(input)? else { return Ok(None) };
    let Some(request) = Request::read(&input[header.length..], 0)? else { return Ok(None) };
    let addresses = header.addresses.ok_or("the PROXY header has no destination address")?;
    let path = request.target.split('?').next().unwrap_or_default().to_owned();
    Ok(Some(ScrapeRequest { destination: addresses.server, path, is_head: request.method == "HEAD" }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metadata_store::EmbeddedStore;
    use photon_registry::Verdicts;
    use tempfile::TempDir;

    use super::*;
    use crate::{
        metadata::{NAMESPACE, ServiceStore},
        proxy_protocol::{AddressPair, ProxyVersion, header},
        stats::examples::example_state,
    };

    /// The bytes that a worker forwards when a client requests `path` on `port`.
    fn request(port: u16, path: &str) -> Vec<u8> {
        let addresses =
            AddressPair { client: "10.0.0.5:4000".parse().unwrap(), server: ([10, 0, 0, 9], port).into() };
        let request = format!("GET {path} HTTP/1.1\r\nHost: a.example\r\n\r\n");
        [header(ProxyVersion::V2, addresses), request.into_bytes()].concat()
    }

    #[test]
    fn destination_is_parsed_from_proxy_header() {
        let bytes = request(8088, "/metrics?a=b");
        for len in 0..bytes.len() {
            assert_eq!(parse_request(&bytes[..len]).unwrap(), None);
        }
        let expected = ScrapeRequest {
            destination: ([10, 0, 0, 9], 8088).into(),
            path: PATH.to_owned(),
            is_head: false,
        };
        assert_eq!(parse_request(&bytes).unwrap(), Some(expected));
        assert!(parse_request(b"GET /metrics HTTP/1.1\r\nHost: a.example\r\n\r\n").is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn metrics_are_served_only_on_metrics_listener_and_path() {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, REQUEST_TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let exports = crate::plan::Plan::initial(Arc::default()).next(&example_state(None).0).exports;
        let address = exports.socket().unwrap().local_addr().unwrap();
        let (_plans, exports) = watch::channel(exports);
        let exporter = Exporter { exports, nodes: NodeCache::start(&store, Verdicts::on(&[])) };
        let scrapes = async {
            let mut responses = Vec::new();
            for (port, path) in [(8088, PATH), (8088, "/"), (80, PATH)] {
                let mut client = TcpStream::connect(address).await.unwrap();
                client.write_all(&request(port, path)).await.unwrap();
                let mut response = String::new();
                client.read_to_string(&mut response).await.unwrap();
                responses.push(response);
            }
            responses
        };
        let responses = tokio::select! {
            responses = scrapes => responses,
            result = exporter.run() => panic!("{result:?}"),
        };
        assert!(responses[0].starts_with("HTTP/1.1 200 OK\r\n"), "{}", responses[0]);
        assert!(responses[0].contains("\noctavia_loadbalancer_connections_total 0\n"), "{}", responses[0]);
        assert!(responses[1..].iter().all(|response| response.starts_with("HTTP/1.1 404 ")), "{responses:?}");
    }
}
