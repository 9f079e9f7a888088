//! Reports served signatures that are not valid now, or are no longer being refreshed.

use std::time::Duration;

use photon_runtime::{Condition, next_tick};
use tokio_util::sync::CancellationToken;

use super::BACKDATE_S;
use crate::{clock, metadata::settings::Dnssec, served_zones::Directory};

const PERIOD: Duration = Duration::from_secs(5);
/// With less validity left than this, a refresh is a week overdue.
const REMAINING_S_MIN: u64 = 14 * 86_400;
const FIX: &str = "correct the nodes' clocks; if they are right, see: photon dns dnssec show ZONE";

pub(crate) async fn report(directory: Directory, notice: Condition, shutdown: CancellationToken) {
    while shutdown.run_until_cancelled(next_tick(PERIOD)).await.is_some() {
        let zones = directory.all();
        let now_s = clock::unix_s();
        let faults = zones.iter().filter_map(|zone| {
            let fault = fault(zone.current.settings.dnssec.as_ref()?, now_s)?;
            Some((&zone.current.record.name, fault))
        });
        match faults.clone().min() {
            Some((zone, fault)) => {
                let count = faults.count();
                let problem = format!(
                    "by this node's clock, the signatures of {zone} {fault} (affected zones: {count})"
                );
                notice.warn(problem, FIX);
            }
            None => notice.ok(),
        }
    }
}

fn fault(dnssec: &Dnssec, now_s: u64) -> Option<&'static str> {
    match dnssec.expires_at_s().saturating_sub(now_s) {
        0 => Some("have expired"),
        1..REMAINING_S_MIN => Some("expire within 14 days"),
        _ => (dnssec.signed_at_s > now_s + BACKDATE_S).then_some("are not valid yet"),
    }
}
