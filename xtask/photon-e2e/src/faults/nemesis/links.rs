//! Network partitions and packet loss.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt as _;

use super::{Nemesis, Proof};
use crate::{
    faults::{
        network::{DropRule, End, cut},
        subject::{Load as _, Role, Subject},
    },
    wait::wait_for,
};

const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(15);
const LOST_PERCENT: u8 = 20;

impl<S: Subject> Nemesis<S> {
    pub(super) async fn isolate_leader(&mut self) -> Result<Proof> {
        let (leader, term) = self.cluster.leader().await?;
        let includes_clients = self.rng.random_bool(0.5);
        let mut peers: Vec<End> = self.others(leader).into_iter().map(End::Node).collect();
        if includes_clients {
            peers.push(End::Clients);
        }
        let duration = self.fault_duration(2_500, 5_000);
        let partition = cut(&isolation_rules(End::Node(leader), &peers))?;
        let since_ms = self.now_ms();
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        let (new_leader, new_term) = self.cluster.leader_excluding(&[leader]).await?;
        ensure!(new_term > term, "there was no election");
        self.hold(duration.saturating_sub(downtime)).await;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        wait_for("the old leader to follow", STEP_DOWN_TIMEOUT, async || {
            let status = self.cluster.replica_status(leader).await.ok()?;
            (status.role == Role::Follower && status.term >= new_term).then_some(())
        })
        .await?;
        let scope = if includes_clients { "peers and clients" } else { "peers, not from clients" };
        Ok(Proof {
            evidence: format!("{} cut off from {scope}: {dropped} packets dropped", self.name(leader)),
            effect: format!(
                "{} leads in term {new_term}; first new write after {} ms; the old leader follows",
                self.name(new_leader),
                downtime.as_millis()
            ),
        })
    }

    pub(super) async fn one_way(&mut self) -> Result<Proof> {
        let (follower, leader) = self.random_follower().await?;
        let (sender, receivers, direction) = match self.rng.random_range(0..3) {
            0 => (leader, vec![follower], "to one follower"),
            1 => (leader, self.others(leader), "to its followers"),
            _ => (follower, vec![leader], "to the leader"),
        };
        let drops: Vec<DropRule> =
            receivers.iter().map(|&to| drops(End::Node(sender), End::Node(to), 100)).collect();
        let before = self.load.recorder().totals();
        let duration = self.fault_duration(2_500, 5_000);
        let partition = cut(&drops)?;
        self.hold(duration).await;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        let after = self.load.recorder().totals();
        Ok(Proof {
            evidence: format!(
                "nothing from {} {direction} for {} ms: {dropped} packets dropped",
                self.name(sender),
                duration.as_millis()
            ),
            effect: format!("{} writes acknowledged meanwhile", after.0 - before.0),
        })
    }

    pub(super) async fn loss(&mut self) -> Result<Proof> {
        let members: Vec<End> = self.cluster.members().into_iter().map(End::Node).collect();
        let pairs = members.iter().flat_map(|&from| members.iter().map(move |&to| (from, to)));
        let mut rules: Vec<DropRule> =
            pairs.filter(|(from, to)| from != to).map(|(from, to)| drops(from, to, LOST_PERCENT)).collect();
        rules.extend(members.iter().map(|&node| drops(node, End::Clients, LOST_PERCENT)));
        rules.extend(members.iter().map(|&node| drops(End::Clients, node, LOST_PERCENT)));
        let before = self.load.recorder().totals();
        let duration = self.fault_duration(3_000, 6_000);
        let partition = cut(&rules)?;
        self.hold(duration).await;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        let after = self.load.recorder().totals();
        Ok(Proof {
            evidence: format!(
                "{LOST_PERCENT} % of all packets for {} ms: {dropped} dropped",
                duration.as_millis()
            ),
            effect: format!("{} writes acknowledged meanwhile", after.0 - before.0),
        })
    }
}

fn drops(from: End, to: End, percent: u8) -> DropRule {
    DropRule { from, to, percent }
}

/// Returns rules that drop all packets between `isolated` and `others`.
pub(in crate::faults) fn isolation_rules(isolated: End, others: &[End]) -> Vec<DropRule> {
    others.iter().flat_map(|&other| [drops(isolated, other, 100), drops(other, isolated, 100)]).collect()
}
