//! Partitions a follower from its peers and checks that Eventual reads there report their staleness.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flaredb_client::{Error, RdbClient};

use super::{EVENTUAL, Flaredb};
use crate::{
    budget,
    faults::{
        nemesis::{CATCH_UP_TIMEOUT, Nemesis, Proof, isolation_rules},
        network::{End, cut},
    },
    wait::wait_for,
};

const CONVERGENCE_BUDGET: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const LAG_ALLOWED: Duration = Duration::from_secs(1);
/// Allows for the time between the last delivered packet and the first dropped one.
const LAG_TOLERANCE_MS: u64 = 500;
const PUT_KEY: &str = "cut-kept";
const DELETED_KEY: &str = "cut-deleted";

impl Nemesis<Flaredb> {
    pub(super) async fn eventual_cut(&mut self) -> Result<Proof> {
        let (victim, _) = self.random_follower().await?;
        let others = self.others(victim);
        let writer = self.cluster.client(&others, READ_TIMEOUT * 10)?;
        let reader = self.cluster.client(&[victim], READ_TIMEOUT)?;
        let marker = format!("kept-{}", self.now_ms());
        writer.raw_put(EVENTUAL, DELETED_KEY, marker.as_str()).await?;
        let value = read_in_session(&reader, &writer, DELETED_KEY).await?;
        ensure!(value.is_some_and(|value| value == marker), "a session did not read its write");
        let duration = if self.allows_long_faults { Duration::from_secs(30) } else { Duration::from_secs(4) };
        let peers: Vec<End> = others.iter().copied().map(End::Node).collect();
        let partition = cut(&isolation_rules(End::Node(victim), &peers))?;
        let started = Instant::now();
        // The first writes after the partition may have to wait for an election.
        writer.raw_put(EVENTUAL, PUT_KEY, marker.as_str()).await?;
        writer.raw_delete(EVENTUAL, DELETED_KEY).await?;
        self.hold(duration.saturating_sub(started.elapsed())).await;
        let partition_ms = u64::try_from(started.elapsed().as_millis())?;
        let lag_ms = self.check_reported_lag(&reader, partition_ms, &marker).await?;
        self.check_session_is_refused(victim, &writer).await?;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        let convergence_time = self.measure_convergence(&reader, &writer, &marker).await?;
        Ok(Proof {
            evidence: format!(
                "{} was cut off for {partition_ms} ms: {dropped} packets dropped",
                self.name(victim)
            ),
            effect: format!(
                "it reported a lag of {lag_ms} ms; a read that allows 1,000 ms and the writer's session were \
                 refused; it converged in {} ms and the delete stayed",
                convergence_time.as_millis()
            ),
        })
    }

    /// Checks that the partitioned follower reports its lag and rejects a read with a tighter bound. Returns
    /// the lag in milliseconds.
    async fn check_reported_lag(&self, reader: &RdbClient, partition_ms: u64, marker: &str) -> Result<u64> {
        let stale = reader.raw_get(EVENTUAL, DELETED_KEY).await.context("a stale read failed")?;
        let lag_ms = stale.staleness.lag_ms;
        ensure!(
            lag_ms + LAG_TOLERANCE_MS >= partition_ms,
            "cut off for {partition_ms} ms, but the follower reports a lag of {lag_ms} ms"
        );
        let value = stale.record.map(|record| record.value).unwrap_or_default();
        ensure!(value == marker.as_bytes(), "the partitioned node lost its stale value");
        match reader.raw_get_within(EVENTUAL, PUT_KEY, LAG_ALLOWED).await {
            Err(Error::Unavailable { .. }) => Ok(lag_ms),
            Err(error) => {
                Err(error).context("a read with a smaller allowed lag failed with an unexpected error")
            }
            Ok(read) => bail!("a read that allows 1,000 ms of lag was answered: {read:?}"),
        }
    }

    /// Checks that the partitioned follower does not serve a session whose writes it has missed.
    async fn check_session_is_refused(&self, victim: usize, writer: &RdbClient) -> Result<()> {
        let reader = self.cluster.client(&[victim], READ_TIMEOUT)?;
        reader.join_session(EVENTUAL, &writer.session(EVENTUAL));
        match reader.raw_get(EVENTUAL, DELETED_KEY).await {
            Err(Error::Unavailable { .. }) => Ok(()),
            Err(error) => Err(error).context("a session's read failed with an unexpected error"),
            Ok(read) => bail!("a session was served without its writes: {read:?}"),
        }
    }

    /// Returns how long the follower takes to receive the writes that it missed.
    async fn measure_convergence(
        &self,
        reader: &RdbClient,
        writer: &RdbClient,
        marker: &str,
    ) -> Result<Duration> {
        let healed_at = Instant::now();
        let value = read_in_session(reader, writer, PUT_KEY).await?;
        let convergence_time = healed_at.elapsed();
        ensure!(value.is_some_and(|value| value == marker), "a write during the partition is missing");
        ensure!(read_in_session(reader, writer, DELETED_KEY).await?.is_none(), "a deleted record reappeared");
        budget::time("converging", convergence_time, CONVERGENCE_BUDGET)?;
        Ok(convergence_time)
    }
}

/// Returns the first value that the follower serves in the writer's session. It refuses until it has all of the
/// session's writes, which can take a snapshot.
async fn read_in_session(reader: &RdbClient, writer: &RdbClient, key: &'static str) -> Result<Option<Bytes>> {
    reader.join_session(EVENTUAL, &writer.session(EVENTUAL));
    let read = async || reader.raw_get(EVENTUAL, key).await.ok();
    let read = wait_for("the follower to catch up", CATCH_UP_TIMEOUT, read).await?;
    Ok(read.record.map(|record| record.value))
}
