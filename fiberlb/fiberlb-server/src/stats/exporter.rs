//! Answers at listeners of metrics, behind the door that plans have for them.
//!
//! Who comes there is a worker of this process. It passes on a client's request and, by the PROXY protocol, where that client has connected.
//! All that is told is in memory, so metrics are there without the metadata store as well.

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
use crate::{api::octavia::metrics, machines::Machines, proxy_protocol, workers::Scoreboard};

const PATH: &str = "/metrics";
/// Clients that are answered at the same time. The others wait.
const VISITS_MAX: usize = 64;
const VISIT_AT_MOST: Duration = Duration::from_secs(10);
/// Of a request, with what is in front of it.
const BYTES_MAX: usize = HEAD_BYTES_MAX + proxy_protocol::BYTES_MAX;
/// After nobody could be let in.
const AGAIN: Duration = Duration::from_millis(100);

/// What a client wants.
#[derive(Debug, PartialEq, Eq)]
struct Asked {
    /// Where it has connected.
    at: SocketAddr,
    path: String,
    /// It does not want the data.
    is_head: bool,
}

/// Who answers.
#[derive(Debug)]
struct Exporter {
    exposed: watch::Receiver<Exports>,
    machines: Machines,
}

/// Answers at the listeners of metrics that are on this board, for as long as the process runs.
pub(crate) fn expose(board: &Scoreboard, machines: &Machines, context: &Context) {
    let exporter = Exporter { exposed: board.exposed(), machines: machines.clone() };
    let stopping = context.tasks.shutdown();
    context.tasks.spawn("metrics of load balancers", async move {
        stopping.run_until_cancelled(exporter.run()).await.unwrap_or(Ok(()))
    });
}

impl Exporter {
    async fn run(mut self) -> io::Result<()> {
        // Without any door, there is nothing to do until the process ends.
        let Some(door) = self.door().await else { return Ok(()) };
        let door = TcpListener::from_std(door?)?;
        match self.serve(&door).await {}
    }

    /// The door, once there is a plan that has one.
    async fn door(&mut self) -> Option<io::Result<std::net::TcpListener>> {
        let exposed = self.exposed.wait_for(|exposed| exposed.door().is_some()).await.ok()?;
        exposed.door().map(std::net::TcpListener::try_clone)
    }

    async fn serve(&self, door: &TcpListener) -> Infallible {
        let mut visits = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = door.accept(), if visits.len() < VISITS_MAX => match accepted {
                    Ok((client, _)) => visits.push(timeout(VISIT_AT_MOST, self.receive(client))),
                    Err(error) => {
                        tracing::warn!(%error, "could not accept a metrics connection");
                        sleep(AGAIN).await;
                    }
                },
                Some(answered) = visits.next() => {
                    if let Ok(Err(error)) = answered {
                        tracing::debug!(error = %chain(error.as_ref()), "metrics were not told");
                    }
                }
            }
        }
    }

    /// Answers one request.
    async fn receive(&self, mut client: TcpStream) -> Result<(), BoxError> {
        let mut arrived = Vec::with_capacity(1 << 10);
        let asked = loop {
            if let Some(asked) = read(&arrived)? {
                break asked;
            }
            if arrived.len() >= BYTES_MAX || client.read_buf(&mut arrived).await? == 0 {
                return Err("the request does not end".into());
            }
        };
        client.write_all(self.answer(&asked).await.as_bytes()).await?;
        Ok(client.shutdown().await?)
    }

    async fn answer(&self, asked: &Asked) -> String {
        let shown = self.exposed.borrow().at(asked.at).cloned();
        let (status, data) = match shown.filter(|_| asked.path == PATH) {
            Some(whole) => match self.tell(&whole).await {
                Ok(metrics) => ("200 OK", metrics),
                Err(error) => ("503 Service Unavailable", format!("{}\n", chain(&error))),
            },
            None => ("404 Not Found", format!("The metrics are at {PATH}.\n")),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nCache-Control: no-cache\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            data.len()
        );
        if asked.is_head { head } else { head + &data }
    }

    async fn tell(&self, whole: &ExportedBalancer) -> Result<String, StoreError> {
        let (tree, machines) = (whole.tree(), self.machines.living().await?);
        let listeners = tree.listeners.iter().map(|listener| listener.id).collect();
        let passed = self.machines.sums(&listeners).await?;
        Ok(metrics::text(&tree, &machines, &passed))
    }
}

/// What has arrived; `None`: there is more to come.
fn read(arrived: &[u8]) -> Result<Option<Asked>, BoxError> {
    let Some(header) = proxy_protocol::read(arrived)? else { return Ok(None) };
    let Some(request) = Request::read(&arrived[header.bytes..], 0)? else { return Ok(None) };
    let ends = header.ends.ok_or("nobody says where the client has connected")?;
    let path = request.target.split('?').next().unwrap_or_default().to_owned();
    Ok(Some(Asked { at: ends.server, path, is_head: request.method == "HEAD" }))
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
        proxy_protocol::{Ends, ProxyVersion, header},
        stats::examples::wanted,
    };

    /// What arrives from a client that has connected at this port and asks for a path.
    fn request(port: u16, path: &str) -> Vec<u8> {
        let ends = Ends { client: "10.0.0.5:4000".parse().unwrap(), server: ([10, 0, 0, 9], port).into() };
        let request = format!("GET {path} HTTP/1.1\r\nHost: a.example\r\n\r\n");
        [header(ProxyVersion::V2, ends), request.into_bytes()].concat()
    }

    #[test]
    fn request_tells_where_its_client_has_connected() {
        let whole = request(8088, "/metrics?a=b");
        for arrived in 0..whole.len() {
            assert_eq!(read(&whole[..arrived]).unwrap(), None);
        }
        let expected = Asked { at: ([10, 0, 0, 9], 8088).into(), path: PATH.to_owned(), is_head: false };
        assert_eq!(read(&whole).unwrap(), Some(expected));
        assert!(read(b"GET /metrics HTTP/1.1\r\nHost: a.example\r\n\r\n").is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn metrics_are_told_where_a_listener_shows_them() {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, VISIT_AT_MOST).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let exposed = Exports::open().next(&wanted(None).0);
        let door = exposed.door().unwrap().local_addr().unwrap();
        let (_plans, exposed) = watch::channel(exposed);
        let exporter = Exporter { exposed, machines: Machines::follow(&store, Verdicts::on(&[])) };
        let asks = async {
            let mut answers = Vec::new();
            for (port, path) in [(8088, PATH), (8088, "/"), (80, PATH)] {
                let mut client = TcpStream::connect(door).await.unwrap();
                client.write_all(&request(port, path)).await.unwrap();
                let mut answer = String::new();
                client.read_to_string(&mut answer).await.unwrap();
                answers.push(answer);
            }
            answers
        };
        let answers = tokio::select! {
            answers = asks => answers,
            ended = exporter.run() => panic!("{ended:?}"),
        };
        assert!(answers[0].starts_with("HTTP/1.1 200 OK\r\n"), "{}", answers[0]);
        assert!(answers[0].contains("\noctavia_loadbalancer_connections_total 0\n"), "{}", answers[0]);
        assert!(answers[1..].iter().all(|answer| answer.starts_with("HTTP/1.1 404 ")), "{answers:?}");
    }
}
