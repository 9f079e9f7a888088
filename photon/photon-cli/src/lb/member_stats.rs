//! `photon lb member stats`, and waiting for drained members to become idle.

use std::time::Duration;

use anyhow::Result;
use fiberlb_proto::v1::{
    GetMemberStatsRequest, GetMemberStatsResponse, MemberStats, traffic_client::TrafficClient,
};
use photon_runtime::output::{Row, remark};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{NotApplied, Session, check_response};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize)]
struct StatsRow {
    member_id: String,
    address: String,
    active: u64,
    requests: u64,
    errors: u64,
    latency_mean_us: u64,
    latency_p50_us: u64,
    latency_p99_us: u64,
}

impl From<MemberStats> for StatsRow {
    fn from(stats: MemberStats) -> Self {
        Self {
            member_id: stats.member_id,
            address: stats.address,
            active: stats.active,
            requests: stats.requests,
            errors: stats.errors,
            latency_mean_us: stats.latency_mean_us,
            latency_p50_us: stats.latency_p50_us,
            latency_p99_us: stats.latency_p99_us,
        }
    }
}

impl Row for StatsRow {
    const COLUMNS: &'static [&'static str] =
        &["MEMBER", "ACTIVE", "REQUESTS", "ERRORS", "MEAN", "P50", "P99"];

    fn cells(&self) -> Vec<String> {
        let counts = [self.active, self.requests, self.errors].map(|count| count.to_string());
        let latencies = [self.latency_mean_us, self.latency_p50_us, self.latency_p99_us].map(format_as_ms);
        [self.address.clone()].into_iter().chain(counts).chain(latencies).collect()
    }
}

pub(super) fn format_as_ms(us: u64) -> String {
    format!("{}.{} ms", us / 1_000, us % 1_000 / 100)
}

async fn fetch(pool: &str, session: &Session) -> Result<GetMemberStatsResponse> {
    let request = GetMemberStatsRequest { project: session.project(), pool: pool.to_owned() };
    let stats =
        TrafficClient::new(session.client.channel.clone()).get_member_stats(session.request(request)).await;
    check_response(stats, || format!("could not get the statistics of pool {pool}"))
}

pub(super) async fn run(pool: &str, session: &Session) -> Result<()> {
    let stats = fetch(pool, session).await?;
    stats.warnings.iter().for_each(|warning| remark(warning));
    Ok(session.output.rows(&stats.members.into_iter().map(StatsRow::from).collect::<Vec<_>>())?)
}

/// Waits until every node reports that these members have nothing in progress.
pub(super) async fn wait_until_idle(
    pool: &str,
    ids: &[String],
    timeout_s: u64,
    session: &Session,
) -> Result<()> {
    let start = Instant::now();
    let mut last_reasons = String::new();
    loop {
        let GetMemberStatsResponse { members, warnings } = fetch(pool, session).await?;
        let busy = members.iter().filter(|member| member.active > 0 && ids.contains(&member.member_id));
        let reasons = busy.map(|member| format!("{} has {} in progress", member.address, member.active));
        let reasons = reasons.chain(warnings).collect::<Vec<_>>().join("; ");
        if reasons.is_empty() {
            return Ok(());
        }
        if start.elapsed().as_secs() >= timeout_s {
            return Err(NotApplied(format!("drained, but not idle after {timeout_s} s: {reasons}")).into());
        }
        if reasons != last_reasons {
            remark(&format!("waiting: {reasons}"));
            last_reasons = reasons;
        }
        sleep(POLL_INTERVAL).await;
    }
}
