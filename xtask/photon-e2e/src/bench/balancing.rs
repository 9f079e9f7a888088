//! Compares FiberLB with HAProxy, nginx and Envoy for HTTP, HTTPS and TCP. The balancers share one backend
//! and are loaded one at a time.
//!
//! Each balancer has one worker thread on an otherwise idle core. The load generator and the backend share
//! the other core. The main figure is the balancer's CPU time per request, which is much less sensitive to
//! noise on the host than throughput. For keep-alive requests, a bare TCP `relay` shows the kernel's part of it.

mod downloads;
mod packets;
mod peers;
mod relay;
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

const WARM_UP_S: u64 = 1;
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
            // The relay is last. It has no pool of backend connections, so it is a limit only for keep-alive.
            let is_relayed = matches!(load, Load::Requests([]));
            let compared =
                servers.iter().take_while(|server| is_relayed || server.name != relay::NAME).count();
            for &clients in clients {
                rows.extend(compare_balancers(name, load, clients, &servers[..compared], options).await?);
            }
        }
    }
    rows.extend(shared::measure(dir.path(), &identity, options).await?);
    rows.extend(packets::measure(options).await?);
    Ok(rows)
}

/// Measures one operation, alternating between the balancers in each round and reversing their order after it.
/// Returns one row per peer.
async fn compare_balancers(
    name: &str,
    load: Load,
    clients: u32,
    servers: &[Server],
    options: &Options,
) -> Result<Vec<Row>> {
    let mut samples: Vec<Vec<Measurement>> = vec![Vec::new(); servers.len()];
    for server in servers {
        load.run_round(server, clients, WARM_UP_S).await.with_context(|| server.name)?;
    }
    // The speed of a shared host drifts within seconds, so short rounds compare better. A round over TLS starts
    // with handshakes, which must stay a small part of it.
    let (rounds, seconds) = match load {
        Load::Requests(_) => (u64::from(options.rounds) * options.seconds, 1),
        Load::Tls(_) | Load::Downloads => (u64::from(options.rounds), options.seconds),
    };
    let mut order: Vec<_> = servers.iter().zip(&mut samples).collect();
    for round in 0..rounds {
        tracing::info!(op = name, clients, round, "measuring");
        for (server, samples) in &mut order {
            let sample = load.run_round(server, clients, seconds).await;
            samples.push(sample.with_context(|| server.name)?);
        }
        order.reverse();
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
