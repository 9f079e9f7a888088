//! Checks what still depends on a node, at the end of an operation on it.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use photon_cluster::{
    cloud::Impact,
    node_loss::{Departure, Predictor, describe, is_unknown, works},
    problems::Prober,
};
use tokio::time::{Instant, sleep};

use super::{TargetNode, absences};
use crate::failure::Misuse;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the services get to learn of the operation's last step.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LINES_MAX: usize = 10;

/// Returns a prober that knows the target, even after its removal.
pub(super) fn prober(target: &TargetNode<'_>) -> Result<Prober> {
    Ok(Prober::new(&target.access.context, PROBE_TIMEOUT)?)
}

/// Warns of the resources that stop working without the node, and fails if one of them `is_blocking`.
pub(super) async fn verify(
    target: &TargetNode<'_>,
    departure: Departure,
    is_blocking: fn(&Impact) -> bool,
) -> Result<()> {
    let prober = prober(target)?;
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let impacts = find(target, &prober, departure).await?;
        let (blocking, others): (Vec<_>, Vec<_>) = impacts.into_iter().partition(is_blocking);
        if blocking.is_empty() || Instant::now() >= deadline {
            warn(target, &others);
            let name = &target.node.name;
            ensure!(blocking.is_empty(), Misuse(format!("without {name}, {}", lines(&blocking).join("; "))));
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the resources that may stop working, except those that the other absent nodes alone account for.
pub(super) async fn find(
    target: &TargetNode<'_>,
    prober: &Prober,
    departure: Departure,
) -> Result<Vec<Impact>> {
    let name = target.node.name.as_str();
    let absences = absences::read(target.access).await?;
    let absent = target.others.iter().filter(|node| absences.of(node).is_some());
    let in_maintenance = absent.map(|node| node.name.clone()).collect();
    let processes = prober.processes().await;
    let predictor = Predictor::new(prober, &processes, &in_maintenance);
    let check = predictor.check(&[name], departure).await;
    let mut impacts = check.impacts;
    // The operations guard the quorum themselves, in one commit with their absence.
    impacts.retain(|impact| !works(impact) && impact.kind != "quorum");
    if !impacts.is_empty() && !check.absent_nodes.is_empty() {
        let key =
            |impact: &Impact| [&impact.kind, &impact.id, &impact.name, &impact.outcome].map(String::clone);
        let before: BTreeSet<_> = predictor.check(&[], departure).await.impacts.iter().map(key).collect();
        impacts.retain(|impact| is_unknown(impact) || !before.contains(&key(impact)));
    }
    Ok(impacts)
}

pub(super) fn warn(target: &TargetNode<'_>, impacts: &[Impact]) {
    for line in lines(impacts) {
        target.access.reporter.remark(&format!("warning: without {}, {line}", target.node.name));
    }
}

fn lines(impacts: &[Impact]) -> Vec<String> {
    let mut lines: Vec<_> = impacts.iter().take(LINES_MAX).map(describe).collect();
    if impacts.len() > LINES_MAX {
        lines.push(format!("{} more are affected", impacts.len() - LINES_MAX));
    }
    lines
}
