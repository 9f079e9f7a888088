//! Security groups: which rules admit which peers, and what happens to open connections when their rule is
//! deleted.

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
    Run, print_note,
    testbed::{Echo, Guest, NetIdentity, PROJECT, Testbed, TrafficTag},
};
use crate::{budget, isolated::Isolated, process::raise_open_files_limit, wait::wait_for};

const BY_PREFIX: u16 = 7_001;
const BY_GROUP: u16 = 7_002;
const BY_ADDRESSES: u16 = 7_003;
const PORTS: [u16; 3] = [BY_PREFIX, BY_GROUP, BY_ADDRESSES];
/// Opens each TCP port with a different kind of remote.
const RULES: [&str; 6] = [
    "net group create web",
    "net group create friends",
    "net address-group create office 10.0.1.60 192.0.2.0/24",
    "net group allow web tcp:7001 --from 10.0.1.16/28",
    "net group allow web tcp:7002 --from group:friends",
    "net group allow web tcp:7003 --from addresses:office",
];

/// The number of connections through the deleted rule, and also through a rule that stays.
const CONNECTIONS: usize = 50;
const MANY_CONNECTIONS: usize = 1_000;
const OPEN_FILES: u64 = 8_192;
/// The time after a rule's deletion is acknowledged by which it must stop admitting packets.
const REVOCATION_DELAY_MAX: Duration = Duration::from_millis(100);
/// Long enough to include TCP retransmissions.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(in crate::scenarios) async fn security_groups_admit_and_revoke_connections(run: Run) -> Result<()> {
    Isolated::start(move || check_security_groups(run.dir, CONNECTIONS)).outcome().await
}

pub(in crate::scenarios) async fn deleting_a_rule_cuts_a_thousand_connections(run: Run) -> Result<()> {
    Isolated::start(move || check_security_groups(run.dir, MANY_CONNECTIONS)).outcome().await
}

async fn check_security_groups(dir: PathBuf, connections: usize) -> Result<()> {
    raise_open_files_limit(OPEN_FILES)?;
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "")?;
    RULES.iter().try_for_each(|command| testbed.photon(command).map(drop))?;
    let server = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 10), "--group web")?;
    let echo = |port| Echo::start(&server, server.socket_addr(false, port), TrafficTag::default());
    let echoes = [echo(BY_PREFIX)?, echo(BY_GROUP)?, echo(BY_ADDRESSES)?];
    let neighbor = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 20), "")?;
    let friends = [
        testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 40), "--group friends")?,
        testbed.add_guest(PROJECT, 2, NetIdentity::new(1, 41), "--group friends")?,
    ];
    let office = testbed.add_guest(PROJECT, 2, NetIdentity::new(1, 60), "")?;
    for (guest, expected) in
        [(&neighbor, BY_PREFIX), (&friends[0], BY_GROUP), (&friends[1], BY_GROUP), (&office, BY_ADDRESSES)]
    {
        expect_open_ports(guest, &server, &[expected]).await?;
    }

    // No wait is needed: the command returns once every node has applied the change.
    testbed.photon(&format!("net port update {} --group default,friends", office.identity.port_name()))?;
    expect_open_ports(&office, &server, &[BY_GROUP, BY_ADDRESSES])
        .await
        .context("after the port joined a group")?;

    let to = |port| server.socket_addr(false, port);
    let mut revoked_streams = connect(&friends[0], to(BY_GROUP), connections / 2).await?;
    revoked_streams.extend(connect(&friends[1], to(BY_GROUP), connections / 2).await?);
    let mut allowed_streams = connect(&neighbor, to(BY_PREFIX), connections).await?;
    echo_once(&mut revoked_streams).await?;
    echo_once(&mut allowed_streams).await?;
    let bytes_before = echoes[1].received_bytes();
    delete_rule(&testbed, BY_GROUP).await?;
    if budget::is_enforced() {
        sleep(REVOCATION_DELAY_MAX).await;
    } else {
        let is_applied = async || (!friends[0].reaches(to(BY_GROUP), false).await).then_some(());
        wait_for("new connections to be refused", REVOCATION_DELAY_MAX, is_applied).await?;
    }
    let deleted_at = Instant::now();
    for stream in &mut revoked_streams {
        stream.write_all(&[1]).await?;
    }
    echo_once(&mut allowed_streams).await.context("after an unrelated rule was deleted")?;
    sleep(OBSERVATION_PERIOD.saturating_sub(deleted_at.elapsed())).await;
    let leaked_bytes = echoes[1].received_bytes() - bytes_before;
    ensure!(
        leaked_bytes == 0,
        "{leaked_bytes} of {} connections still work after their rule was deleted",
        revoked_streams.len()
    );
    print_note(&format!(
        "{} connections were cut with their rule, and {} others kept working",
        revoked_streams.len(),
        allowed_streams.len()
    ));
    Ok(())
}

/// Checks that `guest` can connect to exactly the `expected` ports of `server`.
async fn expect_open_ports(guest: &Guest, server: &Guest, expected: &[u16]) -> Result<()> {
    let attempts = PORTS.map(|port| async move {
        guest.reaches(server.socket_addr(false, port), expected.contains(&port)).await.then_some(port)
    });
    let open_ports: Vec<u16> = join_all(attempts).await.into_iter().flatten().collect();
    ensure!(
        open_ports == expected,
        "{} can connect to {open_ports:?}, expected {expected:?}",
        guest.identity.port_name()
    );
    Ok(())
}

async fn connect(from: &Guest, to: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(from.connect(to).await?);
    }
    Ok(streams)
}

/// Echoes one byte over each connection.
async fn echo_once(streams: &mut [TcpStream]) -> Result<()> {
    for stream in streams {
        stream.write_all(&[1]).await?;
        let mut reply = [0];
        timeout(RESPONSE_TIMEOUT, stream.read_exact(&mut reply))
            .await
            .context("a connection timed out")??;
    }
    Ok(())
}

/// Deletes the IPv4 ingress rule for `port`.
async fn delete_rule(testbed: &Testbed, port: u16) -> Result<()> {
    let (channel, token) = testbed.cloud.net_api(0)?;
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
