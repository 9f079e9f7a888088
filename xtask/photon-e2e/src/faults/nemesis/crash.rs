//! `kill -9` of one node or all, and planned restarts.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Nemesis, Proof};
use crate::{
    budget,
    faults::subject::{Load as _, Subject},
};

/// The time from restarting all nodes to the first write. It allows for a debug build on a busy host.
const RESUME_BUDGET: Duration = Duration::from_secs(5);

impl<S: Subject> Nemesis<S> {
    /// Kills the leader. Also returns how long writes took to resume.
    pub(super) async fn kill_leader(&mut self) -> Result<(Proof, Duration)> {
        let (leader, term) = self.cluster.leader().await?;
        let exit = self.cluster.kill_9(leader)?;
        let since_ms = self.now_ms();
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        let (new_leader, new_term) = self.cluster.leader_excluding(&[leader]).await?;
        ensure!(new_term > term, "there was no election");
        self.cluster.run(leader, &[])?;
        let proof = Proof {
            evidence: format!("{} led in term {term}; {exit}", self.name(leader)),
            effect: format!(
                "{} leads in term {new_term}; first new write after {} ms",
                self.name(new_leader),
                downtime.as_millis()
            ),
        };
        Ok((proof, downtime))
    }

    pub(super) async fn kill_any(&mut self) -> Result<Proof> {
        let victim = self.random_member()?;
        let exit = self.cluster.kill_9(victim)?;
        let since_ms = self.now_ms();
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        self.cluster.run(victim, &[])?;
        Ok(Proof {
            evidence: format!("{}: {exit}", self.name(victim)),
            effect: format!("next write after {} ms", downtime.as_millis()),
        })
    }

    pub(super) async fn kill_all(&mut self) -> Result<Proof> {
        let members = self.cluster.members();
        let mut exits = Vec::new();
        for &slot in &members {
            exits.push(self.cluster.kill_9(slot)?);
        }
        let since_ms = self.now_ms();
        for &slot in &members {
            self.cluster.run(slot, &[])?;
        }
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        budget::time("resuming writes", downtime, RESUME_BUDGET)?;
        Ok(Proof {
            evidence: exits.join(", "),
            effect: format!("first write {} ms after all were started again", downtime.as_millis()),
        })
    }

    pub(super) async fn rolling_restart(&mut self) -> Result<Proof> {
        let mut stopped = Vec::new();
        let before = self.load.recorder().totals();
        for slot in self.cluster.members() {
            let pid = self.cluster.pid(slot)?;
            self.cluster.stop(slot)?;
            stopped.push(format!("{} (pid {pid})", self.name(slot)));
            self.cluster.run(slot, &[])?;
            self.cluster.ready().await?;
        }
        let after = self.load.recorder().totals();
        Ok(Proof {
            evidence: format!("{} exited cleanly after SIGTERM", stopped.join(", ")),
            effect: format!(
                "{} writes acknowledged meanwhile, {} requests without an answer",
                after.0 - before.0,
                after.1 - before.1
            ),
        })
    }
}
