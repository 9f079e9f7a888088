//! Differential test with random zones and queries: whenever NSD and Knot agree, FlashDNS must agree with
//! them.

mod servers;
mod zones;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use domain::{
    base::{Message, ParsedName, Record},
    rdata::AllRecordData,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::task::yield_now;

use super::{Run, print_note};
use crate::{
    budget,
    dns::{DnsClient, Query},
};

const ZONES: usize = 40;
const QUERIES: u32 = 20_000;
/// The scenario stops once it has found more differences than this.
const DIFFERENCES_MAX: usize = 12;
/// The comparison is meaningless if NSD and Knot rarely agree.
const AGREED_SHARE_MIN: f64 = 0.8;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A normalized response, which ignores the id, the order of records and the case of names.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NormalizedResponse {
    rcode: String,
    authoritative: bool,
    truncated: bool,
    sections: [Vec<String>; 3],
}

/// Sends the same queries to all three servers and compares the responses.
pub(super) async fn responses_match_nsd_and_knot(run: Run) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(run.seed);
    let zones: Vec<_> = (0..ZONES).map(|number| zones::Zone::random(&mut rng, number)).collect();
    let servers = servers::start_all(&run.dir, &zones).await?;
    let [mut flashdns, mut nsd, mut knot] =
        servers.ports.map(|port| DnsClient::new(port, budget::deadline(RESPONSE_TIMEOUT)));
    let mut agreements = 0_u32;
    let mut differences = Vec::new();
    for _ in 0..QUERIES {
        // Yield so that the run can be interrupted.
        yield_now().await;
        let zone = &zones[rng.random_range(0..zones.len())];
        let query = zone.random_query(&mut rng);
        let expected = send_query(&mut nsd, &query)?;
        if expected != send_query(&mut knot, &query)? {
            continue;
        }
        agreements += 1;
        let actual = send_query(&mut flashdns, &query)?;
        if actual != expected {
            differences
                .push(format!("{query:?}\n  actual:   {actual:?}\n  expected: {expected:?}\n{}", zone.text));
        }
        if differences.len() > DIFFERENCES_MAX {
            break;
        }
    }
    if let Some(first) = differences.first() {
        std::fs::write(run.dir.join("differences.txt"), differences.join("\n\n"))?;
        bail!("{} of {agreements} answers differ; the first: {first}", differences.len());
    }
    let share = f64::from(agreements) / f64::from(QUERIES);
    print_note(&format!(
        "NSD and Knot agreed on {agreements} of {QUERIES} answers, and FlashDNS matched them"
    ));
    ensure!(share >= AGREED_SHARE_MIN, "NSD and Knot agreed on only {agreements} of {QUERIES} questions");
    Ok(())
}

fn send_query(client: &mut Result<DnsClient>, query: &Query) -> Result<NormalizedResponse> {
    match client {
        Ok(client) => parse(client.query(query)?),
        Err(error) => bail!("no socket: {error}"),
    }
}

fn parse(octets: Vec<u8>) -> Result<NormalizedResponse> {
    let message = Message::from_octets(octets)?;
    let header = message.header();
    let truncated = header.tc();
    let mut sections = [Vec::new(), Vec::new(), Vec::new()];
    if !truncated {
        let (_, answer, authority, additional) = message.sections()?;
        for (section, records) in sections.iter_mut().zip([answer, authority, additional]) {
            for record in records.limit_to::<AllRecordData<_, ParsedName<_>>>() {
                section.push(format_record(&record?));
            }
            section.sort();
            // Knot and NSD repeat the record when a wildcard CNAME matches its own target.
            section.dedup();
        }
    }
    Ok(NormalizedResponse {
        rcode: header.rcode().to_string(),
        authoritative: header.aa(),
        truncated,
        sections,
    })
}

fn format_record<N: std::fmt::Display, D: domain::base::RecordData + std::fmt::Display>(
    record: &Record<N, D>,
) -> String {
    format!("{} {} {} {}", record.owner(), record.ttl().as_secs(), record.rtype(), record.data())
        .to_ascii_lowercase()
}
