//! The rates that this host's disk, loopback and gRPC stack allow, whatever the database does.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use photon_runtime::client::BearerToken;
use tokio::task::block_in_place;
use tonic::{
    Request, client::Grpc, codegen::http::uri::PathAndQuery, service::interceptor::InterceptedService,
    transport::Channel,
};
use tonic_prost::ProstCodec;

use super::{builds::Build, sync_latency, trial::connector};
use crate::bench::{
    EndpointSelection, Options, Usage,
    etcd::EtcdConnector,
    load::{self, Client},
    results::{Figure, note_figure},
};

const ROUND_TRIPS: usize = 2_000;

/// Notes all limits.
pub(super) async fn measure(build: &Build, options: &Options) -> Result<()> {
    let dir = tempfile::tempdir()?;
    block_in_place(|| measure_latency_limits(dir.path(), options))?;
    let cloud = build.start(dir.path(), options.nodes, "").await?;
    let connector = connector(&cloud, options.endpoints.unwrap_or(EndpointSelection::Leader)).await?;
    for &clients in &options.clients {
        measure_call_limit(&connector, clients, options.seconds).await?;
    }
    Ok(())
}

/// Notes the rates of clients that wait only for the network and the disk. A read needs a round trip to the
/// leader and one to a follower, and a write also needs a sync. Blocks.
fn measure_latency_limits(dir: &Path, options: &Options) -> Result<()> {
    let sync = sync_latency::measure(dir, options.nodes)?;
    let round_trip = median_round_trip()?;
    note_figure(Figure::new("TCP round trip", round_trip.as_secs_f64() * 1e6, "µs"));
    let read = if options.nodes > 1 { 2 * round_trip } else { round_trip };
    note_figure(Figure::new("limit of gets (1): round trips only", 1.0 / read.as_secs_f64(), "/s"));
    for &clients in &options.clients {
        let name = format!("limit of writes ({clients}): round trips and one sync");
        note_figure(Figure::new(name, f64::from(clients) / (read + sync).as_secs_f64(), "/s"));
    }
    Ok(())
}

fn median_round_trip() -> Result<Duration> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    // The thread ends when the client is dropped.
    thread::spawn(move || -> io::Result<()> {
        loop {
            server.read_exact(&mut [0])?;
            server.write_all(&[1])?;
        }
    });
    let mut latencies = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let started = Instant::now();
        client.write_all(&[1])?;
        client.read_exact(&mut [0])?;
        latencies.push(started.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies[ROUND_TRIPS / 2])
}

/// Notes the rate of unary calls that touch no data. No generated client can exceed it.
async fn measure_call_limit(connector: &EtcdConnector, clients: u32, seconds: u64) -> Result<()> {
    let channels = connector.channels(clients).await?.into_iter().cycle().take(usize::try_from(clients)?);
    let services = channels.map(|channel| InterceptedService::new(channel, connector.credentials.bearer()));
    let checkers = services.map(|service| HealthChecker(Grpc::new(service))).collect();
    let rate = load::run(checkers, seconds, || Ok(Usage::default())).await?.rate;
    note_figure(Figure::new(
        format!("limit of generated clients ({clients}): gRPC health checks"),
        rate,
        "/s",
    ));
    Ok(())
}

struct HealthChecker(Grpc<InterceptedService<Channel, BearerToken>>);

impl Client for HealthChecker {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
        self.0.ready().await?;
        self.0.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await?;
        Ok(())
    }
}
