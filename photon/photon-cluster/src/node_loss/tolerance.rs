//! Finds how many nodes may fail at once, by checking all sets of one node, then of two, and so on.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use photon_join_proto::cloud::{NodeCheck, Tolerance};
use tokio::time::{Instant, timeout_at};

use super::{describe, is_unknown, works};
use crate::problems::Quorum;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(6);
const CONCURRENT_CHECKS_MAX: usize = 4;

/// The source of predictions.
pub(super) trait Check: Sync {
    fn without(&self, names: &[&str]) -> impl Future<Output = NodeCheck> + Send;
}

/// The kinds, IDs and names of resources that fail as their owners expect.
type Excepted = BTreeSet<[String; 3]>;

/// Why a number of failures is not known to be tolerated.
enum Limit {
    Broken(String),
    Unknown(String),
}

pub(super) async fn search(checker: &impl Check, quorum: Quorum, nodes: &[&str]) -> Tolerance {
    let failures_max = quorum.failure_tolerance().unwrap_or_default();
    if failures_max == 0 || nodes.is_empty() {
        return Tolerance { summary: quorum.to_string(), ..Tolerance::default() };
    }
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut tolerance = Tolerance::default();
    let mut limit = None;
    for size in 1..=failures_max {
        let sets = subsets(nodes, size);
        let result = timeout_at(deadline, check_all(checker, &sets)).await;
        let too_slow = || format!("the checks took over {} s", SEARCH_TIMEOUT.as_secs());
        match result.unwrap_or_else(|_elapsed| Err(Limit::Unknown(too_slow()))) {
            Ok(excepted) => {
                tolerance.failures += 1;
                tolerance.excepted = u32::try_from(excepted.len()).unwrap_or(u32::MAX);
            }
            Err(found) => {
                limit = Some(found);
                break;
            }
        }
    }
    tolerance.is_lower_bound = matches!(limit, Some(Limit::Unknown(_)));
    tolerance.summary = format!("{} of {} voters ready: {}", quorum.ready, quorum.voters, claim(&tolerance));
    if let Some(Limit::Broken(reason) | Limit::Unknown(reason)) = limit {
        tolerance.summary += &format!("; {reason}");
    }
    tolerance
}

async fn check_all(checker: &impl Check, sets: &[Vec<&str>]) -> Result<Excepted, Limit> {
    let mut excepted = Excepted::new();
    for batch in sets.chunks(CONCURRENT_CHECKS_MAX) {
        let calls: Vec<_> = batch.iter().map(|set| checker.without(set)).collect();
        for check in join_all(calls).await {
            for impact in check.impacts.into_iter().filter(|impact| !works(impact)) {
                if impact.is_expected {
                    excepted.insert([impact.kind, impact.id, impact.name]);
                    continue;
                }
                let nodes = [check.nodes, check.absent_nodes].concat().join(" and ");
                let reason = format!("without {nodes}, {}", describe(&impact));
                return Err(if is_unknown(&impact) { Limit::Unknown(reason) } else { Limit::Broken(reason) });
            }
        }
    }
    Ok(excepted)
}

fn claim(tolerance: &Tolerance) -> String {
    let bound = if tolerance.is_lower_bound { " or more" } else { "" };
    let failures = match tolerance.failures {
        0 if tolerance.is_lower_bound => return "the cloud's tolerance is unknown".to_owned(),
        0 => "no failure".to_owned(),
        1 => format!("1 failure{bound}"),
        count => format!("{count} failures{bound}"),
    };
    let resources = match tolerance.excepted {
        0 => return format!("the cloud tolerates {failures}"),
        1 => "1 resource".to_owned(),
        count => format!("{count} resources"),
    };
    format!(
        "the cloud tolerates {failures}, except for {resources} without failover (photon node check NODE)"
    )
}

fn subsets<'a>(nodes: &[&'a str], size: usize) -> Vec<Vec<&'a str>> {
    if size == 0 {
        return vec![Vec::new()];
    }
    let mut sets = Vec::new();
    for (index, last) in nodes.iter().enumerate() {
        for mut set in subsets(&nodes[..index], size - 1) {
            set.push(last);
            sets.push(set);
        }
    }
    sets
}
