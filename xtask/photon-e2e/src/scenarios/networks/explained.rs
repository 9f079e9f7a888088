//! What `photon net why` says, beside real packets: of each pair of guests, both must say the same.
//!
//! Guests are in random security groups, and what is between them changes from round to round.

use std::{collections::BTreeMap, net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prismnet_proto::v1::{Outcome, WhyRequest, explanations_client::ExplanationsClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{process::Command, time::timeout};

use super::{
    Run, say,
    testbed::{Echo, Guest, MACHINES, PROJECT, Station, Testbed, Voice},
};
use crate::{budget, isolated::Isolated};

const PAIRS: usize = 40;
const MANY_PAIRS: usize = 500;
const AT_ONCE: usize = 16;
const PORTS: [u16; 2] = [7_001, 7_002];
const NETWORKS: u8 = 3;
const GUESTS_OF_NETWORK: u8 = 4;
const ANSWERED_WITHIN: Duration = Duration::from_millis(700);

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
/// What comes before each round, if anything does.
const CHANGES: [Option<&str>; 5] = [
    None,
    Some("net router create office --subnet net-1,net-1-fd00:1::,net-2,net-2-fd00:2::"),
    Some("net port update port-1-10 --state off"),
    Some("net unplug port-2-10"),
    Some("net router update office --state off"),
];

/// Whether one guest reaches another one.
#[derive(Debug, Clone, Copy)]
struct Question {
    from: usize,
    to: usize,
    is_ipv6: bool,
    sent: Sent,
}

#[derive(Debug, Clone, Copy)]
enum Sent {
    Tcp(u16),
    Udp(u16),
    Ping,
}

pub(in crate::scenarios) async fn why_is_right_about_random_pairs(run: Run) -> Result<()> {
    Isolated::start(move || explain(run, PAIRS)).outcome().await
}

/// The same with more of them.
pub(in crate::scenarios) async fn why_is_right_about_five_hundred_random_pairs(run: Run) -> Result<()> {
    Isolated::start(move || explain(run, MANY_PAIRS)).outcome().await
}

async fn explain(Run { seed, folder }: Run, pairs: usize) -> Result<()> {
    let mut dice = StdRng::seed_from_u64(seed);
    let mut site = Testbed::start(&folder).await?;
    RULES.iter().try_for_each(|words| site.photon(words).map(drop))?;
    let guests = guests(&mut site, &mut dice)?;
    let places = guests.iter().flat_map(|guest| [false, true].map(|is_ipv6| (guest, is_ipv6)));
    let places = places.flat_map(|(guest, is_ipv6)| PORTS.map(|port| (guest, guest.at(is_ipv6, port))));
    let echoes = places.map(|(guest, at)| Echo::start(guest, at, Voice::default()));
    let _echoes = echoes.collect::<Result<Vec<_>>>()?;

    let mut found: BTreeMap<String, usize> = BTreeMap::new();
    for change in CHANGES {
        // The command ends when all machines work by the change.
        change.map_or(Ok(()), |words| site.photon(words).map(drop))?;
        let questions: Vec<_> =
            (0..pairs / CHANGES.len()).map(|_| Question::draw(&mut dice, guests.len())).collect();
        let asked = stream::iter(questions).map(|question| ask(&site, &guests, question));
        let outcomes: Vec<String> = asked
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await
            .with_context(|| format!("after {change:?}"))?;
        outcomes.into_iter().for_each(|outcome| *found.entry(outcome).or_default() += 1);
    }
    let found = found.iter().map(|(outcome, count)| format!("{count} {outcome}"));
    say(&format!("real packets agree about {pairs} pairs: {}", found.collect::<Vec<_>>().join(", ")));
    Ok(())
}

/// Some in each network, in random groups.
fn guests(site: &mut Testbed, dice: &mut StdRng) -> Result<Vec<Guest>> {
    let mut guests = Vec::new();
    for network in 1..=NETWORKS {
        site.create_network(PROJECT, network, "")?;
        for number in 10..10 + GUESTS_OF_NETWORK {
            let more = match dice.random_range(0..8) {
                0 => "--no-port-security".to_owned(),
                // The usual group is that of whoever names none.
                1 => String::new(),
                2 => "--group web,quiet".to_owned(),
                _ => format!("--group {}", GROUPS[dice.random_range(0..GROUPS.len())]),
            };
            let machine = dice.random_range(0..MACHINES);
            guests.push(site.guest(PROJECT, machine, Station::new(network, number), &more)?);
        }
    }
    Ok(guests)
}

/// Makes sure that real packets do as the answer says; returns it in a word.
async fn ask(site: &Testbed, guests: &[Guest], question: Question) -> Result<String> {
    let Question { from, to, is_ipv6, sent } = question;
    let (from, (protocol, port)) = (&guests[from], sent.numbers());
    let to = guests[to].at(is_ipv6, port);
    let request = WhyRequest {
        project: PROJECT.to_owned(),
        from: from.station.port(),
        to: to.ip().to_string(),
        protocol,
        port: port.into(),
    };
    let (channel, token) = site.cloud.net_api(0)?;
    let told = ExplanationsClient::with_interceptor(channel, token).why(request).await?.into_inner();
    let is_expected = told.outcome() == Outcome::Reached;
    let is_answered = sent.reach(from, to, is_expected).await.is_ok();
    let found = if is_answered { "an answer" } else { "no answer" };
    ensure!(is_answered == is_expected, "{question:?} gets {found}, and this is said: {told:?}");
    let outcome = told.outcome().as_str_name().trim_start_matches("OUTCOME_").to_lowercase();
    Ok([outcome, told.reason].join(" ").trim_end().to_owned())
}

impl Question {
    fn draw(dice: &mut StdRng, guests: usize) -> Self {
        let from = dice.random_range(0..guests);
        let to = (from + dice.random_range(1..guests)) % guests;
        let port = PORTS[dice.random_range(0..PORTS.len())];
        let sent = match dice.random_range(0..5) {
            0 => Sent::Ping,
            1 | 2 => Sent::Udp(port),
            _ => Sent::Tcp(port),
        };
        Self { from, to, is_ipv6: dice.random_range(0..2) == 0, sent }
    }
}

impl Sent {
    /// As the API has them.
    fn numbers(self) -> (u32, u16) {
        match self {
            Self::Tcp(port) => (6, port),
            Self::Udp(port) => (17, port),
            Self::Ping => (1, 0),
        }
    }

    /// Sends it, and waits for an answer.
    async fn reach(self, from: &Guest, to: SocketAddr, is_expected: bool) -> Result<()> {
        let limit = if is_expected { budget::deadline(ANSWERED_WITHIN) } else { ANSWERED_WITHIN };
        match self {
            Self::Tcp(_) => timeout(limit, from.connect(to)).await?.map(drop),
            Self::Udp(_) => {
                let socket = from.datagrams(from.at(to.is_ipv6(), 0))?;
                socket.connect(to).await?;
                socket.send(&[1]).await?;
                timeout(limit, socket.recv(&mut [0])).await??;
                Ok(())
            }
            Self::Ping => {
                let (place, address) = (from.enter(), to.ip().to_string());
                let mut ping = Command::new("nsenter");
                ping.args([
                    place.as_str(),
                    "ping",
                    "-n",
                    "-c",
                    "1",
                    "-W",
                    &limit.as_secs().max(1).to_string(),
                    &address,
                ]);
                let ended = ping.stdout(Stdio::null()).stderr(Stdio::null()).status().await?;
                ensure!(ended.success(), "{address} does not answer");
                Ok(())
            }
        }
    }
}
