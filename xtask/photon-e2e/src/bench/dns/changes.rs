//! Commits zone changes at a steady rate during the query load.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use flashdns_proto::v1::{ChangeRecordSetsRequest, RecordSetChange};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{peers::Server, zone};

pub(super) const CHANGES_PER_SECOND: u32 = 200;
/// The number of distinct owner names that are changed.
const OWNERS: u32 = 1_000;
const IN_FLIGHT_MAX: usize = 64;

/// Commits changes for `seconds` and returns the acknowledged changes per second. Fails unless it exceeds 90%
/// of the target rate.
pub(super) async fn commit(server: &Server, seconds: u64) -> Result<f64> {
    let client = server.cloud()?.record_sets()?;
    let mut tick = interval(Duration::from_secs(1) / CHANGES_PER_SECOND);
    tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut in_flight = JoinSet::new();
    let started = Instant::now();
    let mut number = 0;
    while started.elapsed() < Duration::from_secs(seconds) {
        tick.tick().await;
        if in_flight.len() >= IN_FLIGHT_MAX {
            in_flight.join_next().await.context("no change was in flight")???;
        }
        number += 1;
        let change = RecordSetChange {
            name: format!("changing{}.{}", number % OWNERS, zone::NAME),
            r#type: "A".to_owned(),
            ttl_s: 60,
            data: vec![format!("10.200.{}.{}", (number >> 8) & 255, number & 255)],
            ..Default::default()
        };
        let request = ChangeRecordSetsRequest {
            zone: zone::NAME.to_owned(),
            changes: vec![change],
            ..Default::default()
        };
        let mut client = client.clone();
        in_flight.spawn(async move { client.change_record_sets(request).await.map(drop) });
    }
    while let Some(result) = in_flight.join_next().await {
        result??;
    }
    let rate = f64::from(number) / started.elapsed().as_secs_f64();
    ensure!(
        rate > f64::from(CHANGES_PER_SECOND) * 0.9,
        "only {rate:.0} changes per second were committed under load"
    );
    Ok(rate)
}
