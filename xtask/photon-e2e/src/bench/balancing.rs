//! Compares FiberLB with HAProxy, nginx and Envoy for HTTP, HTTPS and TCP. The balancers share one backend
//! and are loaded one at a time.
//!
//! Each balancer has one worker thread on an otherwise idle core. The load generator and the backend share
//! the other core. The main figure is the balancer's CPU time per request, which is much less sensitive to
//! noise on the host than throughput.

mod downloads;
mod packets;
mod peers;
mod requests;
mod settings;
mod shared;
mod tls;

use anyhow::{Context as _, Result};

use self::{peers::Server, tls::Connections};
use super::{Measurement, Options, Row};
use crate::proxies::{FrontendProtocol, envoy};

/// The client workload.
#[derive(Clone, Copy, Debug)]
enum Load {
    /// Plaintext requests, with these extra `wrk` options.
    Requests(&'static [&'static str]),
    /// Requests over TLS.
    Tls(Connections),
    /// Downloads of large files.
    Downloads,
}

const CLOSE: &[&str] = &["--header", "Connection: close"];
const HTTP: [(&str, Load); 2] =
    [("http keep-alive 1 KiB", Load::Requests(&[])), ("http new connections 1 KiB", Load::Requests(CLOSE))];
const LOGGED: [(&str, Load); 1] = [("http keep-alive 1 KiB, access log", Load::Requests(&[]))];
const HTTPS: [(&str, Load); 2] = [
    ("https keep-alive 1 KiB", Load::Tls(Connections::KeepAlive)),
    ("https full handshakes 1 KiB", Load::Tls(Connections::New)),
];
const TCP: [(&str, Load); 2] =
    [("tcp new connections 1 KiB", Load::Requests(CLOSE)), ("tcp downloads, each MiB", Load::Downloads)];

/// Measures the selected operations on all balancers. Any failed request is an error.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let identity = tls::create_identity(dir.path())?;
    let mut rows = Vec::new();
    for (name, protocol, has_log, operations) in [
        ("http", FrontendProtocol::Http, false, &HTTP[..]),
        ("logged", FrontendProtocol::Http, true, &LOGGED),
        ("https", FrontendProtocol::Https(&identity), false, &HTTPS),
        ("tcp", FrontendProtocol::Tcp, false, &TCP),
    ] {
        let is_selected = |(name, _): &(&str, Load)| name.contains(&options.filter);
        let selected: Vec<_> = operations.iter().copied().filter(is_selected).collect();
        if selected.is_empty() {
            continue;
        }
        let (_backend, servers) = peers::start_all(&dir.path().join(name), protocol, has_log).await?;
        for (name, load) in selected {
            let clients: &[u32] =
                if matches!(load, Load::Downloads) { &[downloads::CONCURRENCY] } else { &options.clients };
            for &clients in clients {
                rows.extend(compare_balancers(name, load, clients, &servers, options).await?);
            }
        }
    }
    rows.extend(shared::measure(dir.path(), &identity, options).await?);
    rows.extend(packets::measure(options).await?);
    Ok(rows)
}

/// Measures one operation, alternating between the balancers in each round. Returns one row per peer.
async fn compare_balancers(
    name: &str,
    load: Load,
    clients: u32,
    servers: &[Server],
    options: &Options,
) -> Result<Vec<Row>> {
    let mut samples: Vec<Vec<Measurement>> = vec![Vec::new(); servers.len()];
    for round in 0..options.rounds {
        for (server, samples) in servers.iter().zip(&mut samples) {
            tracing::info!(op = name, clients, round, server = server.name, "measuring");
            let sample = load.run_round(server, clients, options.seconds).await;
            samples.push(sample.with_context(|| server.name)?);
        }
    }
    let (our_samples, peer_samples) = samples.split_first().context("no balancer was started")?;
    let peers = servers.iter().skip(1).zip(peer_samples);
    Ok(peers
        .map(|(server, sample)| Row::from_rounds(name, server.name, clients, our_samples, sample))
        .collect())
}

impl Load {
    async fn run_round(self, server: &Server, clients: u32, seconds: u64) -> Result<Measurement> {
        match self {
            Self::Requests(options) => requests::load(server, options, clients, seconds).await,
            Self::Tls(connections) => tls::load(server, connections, clients, seconds).await,
            Self::Downloads => downloads::load(server).await,
        }
    }
}
