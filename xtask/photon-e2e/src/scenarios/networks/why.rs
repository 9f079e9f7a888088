//! Compares `photon net why` with real packets. Both must agree for every tested pair of guests.
//!
//! The guests are in random security groups, and the topology changes between rounds.

use std::{collections::BTreeMap, net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prismnet_proto::v1::{Outcome, WhyRequest, explanations_client::ExplanationsClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{process::Command, time::timeout};

use super::{
    Run, print_note,
    testbed::{Echo, Guest, NODE_COUNT, NetIdentity, PROJECT, Testbed, TrafficTag},
};
use crate::{budget, isolated::Isolated};

const PAIRS: usize = 40;
const MANY_PAIRS: usize = 500;
const CONCURRENCY: usize = 16;
const PORTS: [u16; 2] = [7_001, 7_002];
const NETWORKS: u8 = 3;
const GUESTS_PER_NETWORK: u8 = 4;
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);

const RULES: [&str; 9] = [
    "net group create open --allow all",
    "net group create web --allow tcp:7001,icmp",
    "net group create inner",
    "net group allow inner tcp:7001-7002 --from group:web",
    "net group allow inner udp:7002 --from 10.0.2.0/24",
    "net group allow inner icmp --from fd00:1::/64",
    "net group create quiet --no-egress",
    "net group allow quiet udp:7001 --to 10.0.1.0/24",
    "net group allow quiet tcp --from group:web",
];
const GROUPS: [&str; 4] = ["open", "web", "inner", "quiet"];
/// The change applied before each round.
const CHANGES: [Option<&str>; 5] = [
    None,
    Some("net router create office --subnet net-1,net-1-fd00:1::,net-2,net-2-fd00:2::"),
    Some("net port update port-1-10 --state off"),
    Some("net unplug port-2-10"),
    Some("net router update office --state off"),
];

/// A reachability test between two guests.
#[derive(Debug, Clone, Copy)]
struct Probe {
    from: usize,
    to: usize,
    is_ipv6: bool,
    kind: ProbeKind,
}

#[derive(Debug, Clone, Copy)]
enum ProbeKind {
    Tcp(u16),
    Udp(u16),
    Ping,
}

pub(in crate::scenarios) async fn why_matches_packets_for_random_pairs(run: Run) -> Result<()> {
    Isolated::start(move || compare_explanations(run, PAIRS)).outcome().await
}

pub(in crate::scenarios) async fn why_matches_packets_for_500_random_pairs(run: Run) -> Result<()> {
    Isolated::start(move || compare_explanations(run, MANY_PAIRS)).outcome().await
}

async fn compare_explanations(Run { seed, dir }: Run, pairs: usize) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut testbed = Testbed::start(&dir).await?;
    RULES.iter().try_for_each(|command| testbed.photon(command).map(drop))?;
    let guests = create_guests(&mut testbed, &mut rng)?;
    let endpoints = guests.iter().flat_map(|guest| [false, true].map(|is_ipv6| (guest, is_ipv6)));
    let endpoints =
        endpoints.flat_map(|(guest, is_ipv6)| PORTS.map(|port| (guest, guest.socket_addr(is_ipv6, port))));
    let echoes = endpoints.map(|(guest, address)| Echo::start(guest, address, TrafficTag::default()));
    let _echoes = echoes.collect::<Result<Vec<_>>>()?;

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for change in CHANGES {
        // The command returns once every node has applied the change.
        change.map_or(Ok(()), |command| testbed.photon(command).map(drop))?;
        let probes: Vec<_> =
            (0..pairs / CHANGES.len()).map(|_| Probe::random(&mut rng, guests.len())).collect();
        let checks = stream::iter(probes).map(|probe| check_probe(&testbed, &guests, probe));
        let outcomes: Vec<String> = checks
            .buffer_unordered(CONCURRENCY)
            .try_collect()
            .await
            .with_context(|| format!("after {change:?}"))?;
        outcomes.into_iter().for_each(|outcome| *counts.entry(outcome).or_default() += 1);
    }
    let counts = counts.iter().map(|(outcome, count)| format!("{count} {outcome}"));
    print_note(&format!("real packets agree about {pairs} pairs: {}", counts.collect::<Vec<_>>().join(", ")));
    Ok(())
}

/// Creates the networks and their guests, in random security groups.
fn create_guests(testbed: &mut Testbed, rng: &mut StdRng) -> Result<Vec<Guest>> {
    let mut guests = Vec::new();
    for network in 1..=NETWORKS {
        testbed.create_network(PROJECT, network, "")?;
        for number in 10..10 + GUESTS_PER_NETWORK {
            let options = match rng.random_range(0..8) {
                0 => "--no-port-security".to_owned(),
                // A port without explicit groups is in the default group.
                1 => String::new(),
                2 => "--group web,quiet".to_owned(),
                _ => format!("--group {}", GROUPS[rng.random_range(0..GROUPS.len())]),
            };
            let node = rng.random_range(0..NODE_COUNT);
            guests.push(testbed.add_guest(PROJECT, node, NetIdentity::new(network, number), &options)?);
        }
    }
    Ok(guests)
}

/// Checks that real packets behave as `why` predicts. Returns a label for the outcome.
async fn check_probe(testbed: &Testbed, guests: &[Guest], probe: Probe) -> Result<String> {
    let Probe { from, to, is_ipv6, kind } = probe;
    let from = &guests[from];
    let (protocol, port) = kind.protocol_and_port();
    let to = guests[to].socket_addr(is_ipv6, port);
    let request = WhyRequest {
        project: PROJECT.to_owned(),
        from: from.identity.port_name(),
        to: to.ip().to_string(),
        protocol,
        port: port.into(),
    };
    let (channel, token) = testbed.cloud.net_api(0)?;
    let explanation = ExplanationsClient::with_interceptor(channel, token).why(request).await?.into_inner();
    let is_expected = explanation.outcome() == Outcome::Reached;
    let has_reply = kind.send(from, to, is_expected).await.is_ok();
    let actual = if has_reply { "a reply" } else { "no reply" };
    ensure!(has_reply == is_expected, "{probe:?} gets {actual}, but `why` returned: {explanation:?}");
    let outcome = explanation.outcome().as_str_name().trim_start_matches("OUTCOME_").to_lowercase();
    Ok([outcome, explanation.reason].join(" ").trim_end().to_owned())
}

impl Probe {
    fn random(rng: &mut StdRng, guests: usize) -> Self {
        let from = rng.random_range(0..guests);
        let to = (from + rng.random_range(1..guests)) % guests;
        let port = PORTS[rng.random_range(0..PORTS.len())];
        let kind = match rng.random_range(0..5) {
            0 => ProbeKind::Ping,
            1 | 2 => ProbeKind::Udp(port),
            _ => ProbeKind::Tcp(port),
        };
        Self { from, to, is_ipv6: rng.random_range(0..2) == 0, kind }
    }
}

impl ProbeKind {
    fn protocol_and_port(self) -> (u32, u16) {
        match self {
            Self::Tcp(port) => (6, port),
            Self::Udp(port) => (17, port),
            Self::Ping => (1, 0),
        }
    }

    /// Sends the probe and waits for a reply.
    async fn send(self, from: &Guest, to: SocketAddr, is_expected: bool) -> Result<()> {
        let limit = if is_expected { budget::deadline(RESPONSE_TIMEOUT) } else { RESPONSE_TIMEOUT };
        match self {
            Self::Tcp(_) => timeout(limit, from.connect(to)).await?.map(drop),
            Self::Udp(_) => {
                let socket = from.bind_udp(from.socket_addr(to.is_ipv6(), 0))?;
                socket.connect(to).await?;
                socket.send(&[1]).await?;
                timeout(limit, socket.recv(&mut [0])).await??;
                Ok(())
            }
            Self::Ping => {
                let namespace_arg = from.nsenter_arg();
                let address = to.ip().to_string();
                let mut ping = Command::new("nsenter");
                ping.args([
                    namespace_arg.as_str(),
                    "ping",
                    "-n",
                    "-c",
                    "1",
                    "-W",
                    &limit.as_secs().max(1).to_string(),
                    &address,
                ]);
                let status = ping.stdout(Stdio::null()).stderr(Stdio::null()).status().await?;
                ensure!(status.success(), "{address} does not reply");
                Ok(())
            }
        }
    }
}
