//! Security groups: who is let in by what, and what becomes of connections whose rule is withdrawn.

use std::{
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use prismnet_proto::v1::{
    DeleteRuleRequest, EtherType, ListRulesRequest, security_groups_client::SecurityGroupsClient,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    Run, say,
    testbed::{Echo, Guest, PROJECT, Station, Testbed, Voice},
};
use crate::{budget, isolated::Isolated, process::open_files, wait::wait_for};

const BY_PREFIX: u16 = 7_001;
const BY_GROUP: u16 = 7_002;
const BY_ADDRESSES: u16 = 7_003;
const PORTS: [u16; 3] = [BY_PREFIX, BY_GROUP, BY_ADDRESSES];
/// Who is let in, port by port.
const RULES: [&str; 6] = [
    "net group create web",
    "net group create friends",
    "net address-group create office 10.0.1.60 192.0.2.0/24",
    "net group allow web tcp:7001 --from 10.0.1.16/28",
    "net group allow web tcp:7002 --from group:friends",
    "net group allow web tcp:7003 --from addresses:office",
];

/// Connections by a rule that is withdrawn, and as many by another one.
const CONNECTIONS: usize = 50;
const MANY_CONNECTIONS: usize = 1_000;
const OPEN_FILES: u64 = 8_192;
/// After the answer to who withdraws a rule, nothing passes by it.
const ENDED_WITHIN: Duration = Duration::from_millis(100);
/// In which packets are sent again that got no answer.
const WATCHED: Duration = Duration::from_secs(1);
const ANSWERED_AT_MOST: Duration = Duration::from_secs(10);

pub(in crate::scenarios) async fn groups_let_in_what_they_allow_and_cut_what_they_do_not_allow_any_more(
    run: Run,
) -> Result<()> {
    Isolated::start(move || let_in(run.folder, CONNECTIONS)).outcome().await
}

/// The same with more of them.
pub(in crate::scenarios) async fn thousand_connections_end_when_their_rule_is_withdrawn(
    run: Run,
) -> Result<()> {
    Isolated::start(move || let_in(run.folder, MANY_CONNECTIONS)).outcome().await
}

async fn let_in(folder: PathBuf, connections: usize) -> Result<()> {
    open_files(OPEN_FILES)?;
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "")?;
    RULES.iter().try_for_each(|words| site.photon(words).map(drop))?;
    let server = site.guest(PROJECT, 0, Station::new(1, 10), "--group web")?;
    let echo = |port| Echo::start(&server, server.at(false, port), Voice::default());
    let echoes = [echo(BY_PREFIX)?, echo(BY_GROUP)?, echo(BY_ADDRESSES)?];
    let neighbor = site.guest(PROJECT, 1, Station::new(1, 20), "")?;
    let friends = [
        site.guest(PROJECT, 0, Station::new(1, 40), "--group friends")?,
        site.guest(PROJECT, 2, Station::new(1, 41), "--group friends")?,
    ];
    let office = site.guest(PROJECT, 2, Station::new(1, 60), "")?;
    for (guest, expected) in
        [(&neighbor, BY_PREFIX), (&friends[0], BY_GROUP), (&friends[1], BY_GROUP), (&office, BY_ADDRESSES)]
    {
        is_let_in_at(guest, &server, &[expected]).await?;
    }

    // The command ends when all machines work by the change: there is nothing to wait for.
    site.photon(&format!("net port update {} --group default,friends", office.station.port()))?;
    is_let_in_at(&office, &server, &[BY_GROUP, BY_ADDRESSES]).await.context("a port has joined a group")?;

    let to = |port| server.at(false, port);
    let mut cut = connect(&friends[0], to(BY_GROUP), connections / 2).await?;
    cut.extend(connect(&friends[1], to(BY_GROUP), connections / 2).await?);
    let mut kept = connect(&neighbor, to(BY_PREFIX), connections).await?;
    speak(&mut cut).await?;
    speak(&mut kept).await?;
    let heard_bytes = echoes[1].heard_bytes();
    withdraw(&site, BY_GROUP).await?;
    if budget::is_enforced() {
        sleep(ENDED_WITHIN).await;
    } else {
        let is_applied = async || (!friends[0].reaches(to(BY_GROUP), false).await).then_some(());
        wait_for("new connections to be refused", ENDED_WITHIN, is_applied).await?;
    }
    let withdrawn = Instant::now();
    for stream in &mut cut {
        stream.write_all(&[1]).await?;
    }
    speak(&mut kept).await.context("another rule was withdrawn")?;
    sleep(WATCHED.saturating_sub(withdrawn.elapsed())).await;
    let passed = echoes[1].heard_bytes() - heard_bytes;
    ensure!(passed == 0, "{passed} of {} connections go on without their rule", cut.len());
    say(&format!("{} connections ended with their rule, and {} others went on", cut.len(), kept.len()));
    Ok(())
}

/// Makes sure that a guest gets a connection at these ports, and at no others.
async fn is_let_in_at(guest: &Guest, server: &Guest, expected: &[u16]) -> Result<()> {
    let attempts = PORTS.map(|port| async move {
        guest.reaches(server.at(false, port), expected.contains(&port)).await.then_some(port)
    });
    let found: Vec<u16> = join_all(attempts).await.into_iter().flatten().collect();
    ensure!(found == expected, "{} is let in at {found:?}, and not at {expected:?}", guest.station.port());
    Ok(())
}

async fn connect(from: &Guest, to: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(from.connect(to).await?);
    }
    Ok(streams)
}

/// Has each connection be used once.
async fn speak(streams: &mut [TcpStream]) -> Result<()> {
    for stream in streams {
        stream.write_all(&[1]).await?;
        let mut answer = [0];
        timeout(ANSWERED_AT_MOST, stream.read_exact(&mut answer))
            .await
            .context("a connection is silent")??;
    }
    Ok(())
}

/// Deletes the rule that lets others in at a port by IPv4.
async fn withdraw(site: &Testbed, port: u16) -> Result<()> {
    let (channel, token) = site.cloud.net_api(0)?;
    let mut client = SecurityGroupsClient::with_interceptor(channel, token);
    let request = ListRulesRequest { security_group: "web".to_owned(), ..ListRulesRequest::default() };
    let rules = client.list_rules(request).await?.into_inner().rules;
    let mut rules = rules.into_iter();
    let rule = rules
        .find(|rule| rule.port_range_min == Some(port.into()) && rule.ethertype() == EtherType::Ipv4)
        .context("the group has no such rule")?;
    client.delete_rule(DeleteRuleRequest { rule: rule.id, ..DeleteRuleRequest::default() }).await?;
    Ok(())
}
