//! Measures how soon a change made with `photon dns` is visible to DNS clients.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::task::yield_now;

use super::{Run, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    dns::{DnsClient, Query, dig},
};

const CHANGES: u32 = 200;
const VISIBILITY_DELAY_MAX: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// 192.0.2.0
const FIRST_ADDRESS: u32 = 0xC000_0200;
const A: u16 = 1;
const ZONE: &str = "edits.example.";

/// Runs 200 creates, updates and deletes through the CLI. Each must be served within 100 ms after the command
/// returns.
pub(super) async fn dns_changes_are_served_within_100_ms(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { nodes: 3, ..Layout::default() }).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    let mut rng = StdRng::seed_from_u64(run.seed);
    let mut client = DnsClient::new(cloud.dns_port(), budget::deadline(RESPONSE_TIMEOUT))?;
    let mut address: Option<Ipv4Addr> = None;
    let mut delays = Vec::new();
    for number in 0..CHANGES {
        let desired = match &address {
            Some(_) if rng.random_ratio(1, 3) => None,
            _ => Some(Ipv4Addr::from_bits(FIRST_ADDRESS + number)),
        };
        apply_change(&cloud, address, desired)?;
        delays.push(measure_visibility_delay(&cloud, &mut client, desired)?);
        address = desired;
        // Yield so that the run can be interrupted.
        yield_now().await;
    }
    delays.sort();
    let [p50, p99, max] = [50, 99, 100].map(|percent| delays[(delays.len() - 1) * percent / 100].as_micros());
    print_note(&format!("{CHANGES} changes were visible after p50 {p50} us, p99 {p99} us, at most {max} us"));
    cloud.photon(&["dns", "zone", "delete", ZONE])?;
    let start = Instant::now();
    while !dig(cloud.dns_port(), ZONE, "SOA")?.is_empty() {
        ensure!(
            start.elapsed() <= budget::deadline(VISIBILITY_DELAY_MAX),
            "the deleted zone is still served"
        );
    }
    Ok(())
}

fn apply_change(cloud: &Cloud, current: Option<Ipv4Addr>, desired: Option<Ipv4Addr>) -> Result<()> {
    let new = desired.map(|address| address.to_string());
    let (command, data) = match (current, new.as_deref()) {
        (None, data) => ("create", data),
        (Some(_), Some(new)) => ("update", Some(new)),
        (Some(_), None) => ("delete", None),
    };
    let args = ["dns", "record", command, ZONE, "www", "A"].into_iter().chain(data);
    cloud.photon(&args.collect::<Vec<_>>())?;
    Ok(())
}

/// Returns how long the server takes to serve `desired`, then confirms the result with `dig`. The polling
/// uses raw queries, because `dig` takes longer to start than most changes take to appear.
fn measure_visibility_delay(
    cloud: &Cloud,
    client: &mut DnsClient,
    desired: Option<Ipv4Addr>,
) -> Result<Duration> {
    let start = Instant::now();
    let query = Query::new(&format!("www.{ZONE}"), A);
    let elapsed = loop {
        let response = client.query(&query)?;
        let elapsed = start.elapsed();
        if response_matches(&response, desired) {
            break elapsed;
        }
        ensure!(
            elapsed <= budget::deadline(VISIBILITY_DELAY_MAX),
            "{} ms later, {desired:?} is not served: {response:x?}",
            elapsed.as_millis()
        );
    };
    budget::time("publishing a change", elapsed, VISIBILITY_DELAY_MAX)?;
    let actual = dig(cloud.dns_port(), &query.name, "A")?;
    let expected: Vec<_> = desired.iter().map(Ipv4Addr::to_string).collect();
    ensure!(actual == expected, "dig returned {actual:?}, not {expected:?}");
    Ok(elapsed)
}

/// Whether `desired` is the only answer record or, for `None`, the answer section is empty.
fn response_matches(response: &[u8], desired: Option<Ipv4Addr>) -> bool {
    match desired {
        Some(address) => response[7] == 1 && response.ends_with(&address.octets()),
        None => response[7] == 0,
    }
}
