//! Benchmarks against comparable products (peers) on one host. They report ratios and have no pass threshold.
//!
//! Our server and the peer run in turn under the same load. Each figure is the median over the rounds,
//! and each ratio is our figure divided by the peer's.

mod balancing;
mod chainfire;
mod dns;
mod etcd;
mod flaredb;
mod idle;
mod load;
mod networks;
mod page;
mod plasmavmc;
mod results;
mod s3;
mod scripted;
mod udp;
mod watchers;
mod workload;

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand, ValueEnum};
use nix::sched::{CloneFlags, unshare};

use self::results::{Measurement, Report, Row, Usage, print};
pub(crate) use self::udp::{BlastArgs, blast};
use crate::{process::install_hint, proxies::envoy};

/// With glibc's allocator, the load generator would take more of the CPUs that it shares with the servers.
#[cfg(feature = "bench")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What to measure.
#[derive(Debug, Subcommand)]
pub(crate) enum Bench {
    /// Compare FlareDB with the etcd in PATH and with release 0.4.0: durable puts, linearizable gets,
    /// compare-and-swap. Also measures what unrelated watches add to a put. Takes over an hour.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("5")),
        mut_arg("seconds", |seconds| seconds.default_value("10")),
        mut_arg("clients", |clients| clients.default_values(["1", "256"]))
    )]
    Flaredb {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        builds: flaredb::BuildOptions,
        /// Do not measure etcd.
        #[arg(long)]
        no_etcd: bool,
    },
    /// Compare FlareDB's gets and puts among many object-sized records with those among 100,000, and with
    /// release 0.4.0. Takes many minutes, and several GiB of disk space per node.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("5")),
        mut_arg("seconds", |seconds| seconds.default_value("10")),
        mut_arg("clients", |clients| clients.default_value("256"))
    )]
    FlaredbSize {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        builds: flaredb::BuildOptions,
        /// Number of records in the large database.
        #[arg(long, default_value_t = 20_000_000, value_parser = clap::value_parser!(u64).range(100_000..))]
        records: u64,
    },
    /// Compare ChainFire with etcd: puts, linearizable gets, transactions and watch fan-out.
    Chainfire(Options),
    /// Compare FlashDNS with an echo responder, NSD, Knot and BIND on a zone of 100,000 records.
    Dns(Options),
    /// Compare LightningSTOR with MinIO, SeaweedFS and, if installed, radosgw: puts and gets of 4 KiB and 1
    /// MiB. Needs micromamba.
    #[command(
        mut_arg("nodes", |nodes| nodes.default_value("1")),
        mut_arg("clients", |clients| clients.default_value("8"))
    )]
    Lightningstor(Options),
    /// Compare FiberLB with HAProxy, nginx and Envoy: CPU time for HTTP and HTTPS requests, TLS handshakes,
    /// TCP and UDP.
    #[command(mut_arg("clients", |clients| clients.default_values(["64", "256"])))]
    Fiberlb(Options),
    /// Compare PrismNET with OVN, a bridge with netfilter and routed nftables: propagation time of ports,
    /// rules and security group members on three nodes, and CPU time per packet and connection. Needs root
    /// and takes several minutes.
    Prismnet(Options),
    /// Compare PlasmaVMC with plain QEMU and libvirt: starting, cloning, and listing 100 instances. Needs
    /// root and takes several minutes.
    Plasmavmc(Options),
    /// Measure the CPU time and memory of idle nodes, in a cloud of one node and of thirty. Needs root and takes
    /// several minutes.
    Idle {
        #[command(flatten)]
        options: idle::Options,
        /// Write the figures as JSON to this file as well.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Measure one node's CPU time at rest with 300 pools, and for adding a site among 200 and 2,000. Needs root
    /// and takes several minutes.
    Sites {
        /// Write the figures as JSON to this file as well.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Compare static files and HTTP/2 uploads with Caddy's, and measure the CPU time of managed DNS names. Needs
    /// root and micromamba.
    SiteFeatures {
        /// Write the figures as JSON to this file as well.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Measure `photon node check` and the CPU time at rest, on three nodes with many instances and objects.
    /// Needs root and about 10 GiB of disk space.
    NodeCheck {
        /// Number of instances.
        #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(3..=1_000))]
        instances: u32,
        /// Number of objects.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
        objects: u32,
        /// Write the figures as JSON to this file as well.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Measure `photon diff` and `photon apply` for a file of 500 resources. Needs root.
    ProjectFile {
        /// Write the figures as JSON to this file as well.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Write the results of a run to a section of docs/reference/benchmarks.md, and draw its chart.
    Record(page::Options),
}

/// The nodes that etcd clients connect to. Our own client always knows every node and sends reads and writes
/// to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum EndpointSelection {
    /// All nodes, round-robin, like etcd's own client. A single client uses the leader.
    All,
    /// Only the leader.
    Leader,
}

/// Options shared by all benchmarks.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Write the rows as JSON to this file as well.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=20))]
    rounds: u32,
    /// Seconds of load in each round.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// Number of nodes in each database cluster.
    #[arg(long, default_value_t = 3, value_parser = parse_node_count)]
    nodes: usize,
    /// Measure only the operations whose name contains this. For FlareDB, a whole name selects only itself.
    #[arg(long, value_name = "TEXT", default_value = "")]
    filter: String,
    /// Numbers of clients of the database or of object storage, at most 4,096 each.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256], value_parser = clap::value_parser!(u32).range(1..=4096))]
    clients: Vec<u32>,
    /// The nodes that etcd clients and generated FlareDB clients connect to when there are several clients.
    /// By default, FlareDB's benchmark takes the faster choice for each row, and ChainFire's takes all.
    #[arg(long, value_enum)]
    endpoints: Option<EndpointSelection>,
}

/// Runs one benchmark and prints its table.
pub(crate) async fn run(bench: Bench) -> Result<()> {
    if cfg!(debug_assertions) {
        tracing::warn!("this measures a debug build; cargo xtask bench measures the release build");
    }
    let (rows, json) = match bench {
        Bench::Flaredb { options, builds, no_etcd } => {
            (flaredb::measure(&options, &builds.resolve()?, !no_etcd).await?, options.json)
        }
        Bench::FlaredbSize { options, builds, records } => {
            (flaredb::size::measure(&options, &builds.resolve()?, records).await?, options.json)
        }
        Bench::Chainfire(options) => (chainfire::measure(&options).await?, options.json),
        Bench::Dns(options) => (dns::measure(&options).await?, options.json),
        Bench::Lightningstor(options) => (s3::measure(&options).await?, options.json),
        Bench::Fiberlb(options) => (balancing::measure(&options).await?, options.json),
        Bench::Prismnet(options) => (networks::measure(&options).await?, options.json),
        Bench::Plasmavmc(options) => (plasmavmc::measure(&options).await?, options.json),
        Bench::Idle { options, json } => {
            idle::measure(&options).await?.into_iter().for_each(results::note_figure);
            (Vec::new(), json)
        }
        Bench::Sites { json } => {
            let figures = scripted::measure("large_cloud/sites.sh", Vec::new()).await?;
            figures.into_iter().for_each(results::note_figure);
            (Vec::new(), json)
        }
        Bench::SiteFeatures { json } => {
            let peers = vec![("PEERS", xtask::peer_stores::install()?.display().to_string())];
            let figures = scripted::measure("large_cloud/site_features.sh", peers).await?;
            figures.into_iter().for_each(results::note_figure);
            (Vec::new(), json)
        }
        Bench::NodeCheck { instances, objects, json } => {
            let sizes = vec![("INSTANCES", instances.to_string()), ("OBJECTS", objects.to_string())];
            let figures = scripted::measure("large_cloud/node_check.sh", sizes).await?;
            figures.into_iter().for_each(results::note_figure);
            (Vec::new(), json)
        }
        Bench::ProjectFile { json } => {
            let figures = scripted::measure("project_files/large.sh", Vec::new()).await?;
            figures.into_iter().for_each(results::note_figure);
            (Vec::new(), json)
        }
        Bench::Record(options) => return page::record(&options),
    };
    let report = Report::collect(rows)?;
    ensure!(!report.rows.is_empty() || !report.figures.is_empty(), "--filter matches no operation");
    print(&report);
    let Some(path) = json else { return Ok(()) };
    let text = serde_json::to_string_pretty(&report)?;
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Moves the DNS and load balancer benchmarks into a new network namespace with only loopback and no firewall
/// rules.
///
/// The namespace has no outside connectivity, so Envoy is downloaded first. Requires root.
pub(crate) fn enter_namespace(bench: &Bench) -> Result<()> {
    let (Bench::Dns(_) | Bench::Fiberlb(_)) = bench else { return Ok(()) };
    if matches!(bench, Bench::Fiberlb(_))
        && let Err(error) = envoy::fetch()
    {
        tracing::warn!("cannot download Envoy: {error:#}");
    }
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace (are you root?)")?;
    let status = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    let status = status.with_context(|| format!("cannot run ip{}", install_hint("ip")))?;
    ensure!(status.success(), "the loopback interface of the namespace did not come up");
    Ok(())
}

fn parse_node_count(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|nodes| (1..=5).contains(nodes))
        .ok_or_else(|| "must be between 1 and 5".to_owned())
}
