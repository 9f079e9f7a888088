//! Failing and slow syncs. After a failed sync the disk's contents are unknown, so the node must exit instead
//! of retrying and acknowledging the write.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Nemesis, Proof};
use crate::{
    faults::subject::{Load as _, Subject},
    trace::{DELAYED, Tracer, delay},
    wait::wait_for,
};

const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long each sync takes on a slow disk.
const SLOW_MS: std::ops::RangeInclusive<u64> = 60..=200;
/// strace's marker on a call with an injected error.
const INJECTED: &str = "(INJECTED)";

impl<S: Subject> Nemesis<S> {
    pub(super) async fn sync_error(&mut self) -> Result<Proof> {
        let victim = self.random_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let pid = self.cluster.pid(victim)?;
        let tracer = Tracer::attach(pid, &self.cluster.dirs().logs(), "error=EIO", "").await?;
        let exit =
            wait_for("the node to exit", EXIT_TIMEOUT, async || self.cluster.try_wait(victim).ok().flatten())
                .await;
        let since_ms = self.now_ms();
        let failed_syncs = tracer.detach()?.matches(INJECTED).count();
        let status =
            exit.with_context(|| format!("{failed_syncs} syncs failed but the node is still running"))?;
        ensure!(failed_syncs > 0, "the node exited with {status}, but no sync failed");
        ensure!(!status.success(), "the node exited with status 0 after a failed sync");
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        self.cluster.run(victim, &[])?;
        let role = if victim == leader { "the leader" } else { "a follower" };
        Ok(Proof {
            evidence: format!(
                "{failed_syncs} syncs of {role}, {}, failed with EIO; pid {pid} exited: {status}",
                self.name(victim)
            ),
            effect: format!("next write after {} ms", downtime.as_millis()),
        })
    }

    pub(super) async fn slow_disk(&mut self) -> Result<Proof> {
        let victim = self.random_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let before = self.load.recorder().totals();
        let duration = self.fault_duration(2_500, 5_000);
        let sync_delay = self.fault_duration(*SLOW_MS.start(), *SLOW_MS.end());
        let pid = self.cluster.pid(victim)?;
        let logs = self.cluster.dirs().logs();
        let tracer = Tracer::attach(pid, &logs, &delay(sync_delay), "").await?;
        self.hold(duration).await;
        let delayed_syncs = tracer.detach()?.matches(DELAYED).count();
        ensure!(delayed_syncs > 0, "no sync was slow");
        let after = self.load.recorder().totals();
        let role = if victim == leader { "the leader" } else { "a follower" };
        Ok(Proof {
            evidence: format!(
                "{delayed_syncs} syncs of {role}, {}, took {} ms longer",
                self.name(victim),
                sync_delay.as_millis()
            ),
            effect: format!(
                "{} writes acknowledged meanwhile, {} requests refused or unanswered",
                after.0 - before.0,
                after.1 - before.1
            ),
        })
    }
}
