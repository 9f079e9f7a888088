//! FiberLB beside HAProxy, nginx and Envoy: HTTP, HTTPS and TCP, each balancer in front of the same server, loaded in turn.
//!
//! Each balancer has one thread for its clients, on a core that it shares with nobody who works at that time. The load has the other core,
//! with the server. What counts is the balancer's CPU time for a request: when something else disturbs the machine, that hardly changes,
//! and the rate does.

mod downloads;
mod packets;
mod peers;
mod requests;
mod secured;
mod settings;
mod shared;

use anyhow::{Context as _, Result};

use self::{peers::Server, secured::Connections};
use super::{Options, Row, Side};
use crate::proxies::{Speech, envoy};

/// What clients do.
#[derive(Clone, Copy, Debug)]
enum Load {
    /// They ask in the clear, with these options of `wrk`.
    Requests(&'static [&'static str]),
    /// They ask over TLS.
    Secured(Connections),
    /// They get long files.
    Downloads,
}

const CLOSE: &[&str] = &["--header", "Connection: close"];
const HTTP: [(&str, Load); 2] =
    [("http keep-alive 1 KiB", Load::Requests(&[])), ("http new connections 1 KiB", Load::Requests(CLOSE))];
const LOGGED: [(&str, Load); 1] = [("http keep-alive 1 KiB, access log", Load::Requests(&[]))];
const HTTPS: [(&str, Load); 2] = [
    ("https keep-alive 1 KiB", Load::Secured(Connections::Kept)),
    ("https full handshakes 1 KiB", Load::Secured(Connections::New)),
];
const TCP: [(&str, Load); 2] =
    [("tcp new connections 1 KiB", Load::Requests(CLOSE)), ("tcp downloads, each MiB", Load::Downloads)];

/// Measures everything that is asked for, all balancers in turn.
///
/// # Errors
/// When one does not start, or any request fails.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let folder = tempfile::tempdir()?;
    let identity = secured::identity(folder.path())?;
    let mut rows = Vec::new();
    for (name, speech, has_log, operations) in [
        ("http", Speech::Http, false, &HTTP[..]),
        ("logged", Speech::Http, true, &LOGGED),
        ("https", Speech::Https(&identity), false, &HTTPS),
        ("tcp", Speech::Tcp, false, &TCP),
    ] {
        let is_wanted = |(name, _): &(&str, Load)| name.contains(&options.filter);
        let wanted: Vec<_> = operations.iter().copied().filter(is_wanted).collect();
        if wanted.is_empty() {
            continue;
        }
        let (_behind, servers) = peers::start_all(&folder.path().join(name), speech, has_log).await?;
        for (name, load) in wanted {
            let clients: &[u32] =
                if matches!(load, Load::Downloads) { &[downloads::AT_ONCE] } else { &options.clients };
            for &clients in clients {
                rows.extend(in_turn(name, load, clients, &servers, options).await?);
            }
        }
    }
    rows.extend(shared::measure(folder.path(), &identity, options).await?);
    rows.extend(packets::measure(options).await?);
    Ok(rows)
}

/// Rows of one operation, in which all balancers have each round in turn.
async fn in_turn(
    name: &str,
    load: Load,
    clients: u32,
    servers: &[Server],
    options: &Options,
) -> Result<Vec<Row>> {
    let mut sides: Vec<Vec<Side>> = vec![Vec::new(); servers.len()];
    for round in 0..options.rounds {
        for (server, sides) in servers.iter().zip(&mut sides) {
            tracing::info!(op = name, clients, round, server = server.name, "measuring");
            let side = load.once(server, clients, options.seconds).await;
            sides.push(side.with_context(|| server.name)?);
        }
    }
    let (ours, theirs) = sides.split_first().context("no balancer was started")?;
    let peers = servers.iter().skip(1).zip(theirs);
    Ok(peers.map(|(server, side)| Row::of(name, server.name, clients, ours, side)).collect())
}

impl Load {
    /// One round against a balancer.
    async fn once(self, server: &Server, clients: u32, seconds: u64) -> Result<Side> {
        match self {
            Self::Requests(options) => requests::load(server, options, clients, seconds).await,
            Self::Secured(connections) => secured::load(server, connections, clients, seconds).await,
            Self::Downloads => downloads::load(server).await,
        }
    }
}
