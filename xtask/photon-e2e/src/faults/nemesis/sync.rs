//! Syncs that fail and syncs that take long. After a failed one nobody knows what is on the disk: the node must end,
//! and must not acknowledge anything by trying again.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Arena, Proof};
use crate::{
    faults::subject::{Load as _, Subject},
    trace::{DELAYED, Tracer, delay},
    wait::wait_for,
};

const ENDS_AT_MOST: Duration = Duration::from_secs(20);
/// How long each sync takes on a slow disk.
const SLOW_MS: std::ops::RangeInclusive<u64> = 60..=200;
/// What strace appends to a call that it made fail.
const INJECTED: &str = "(INJECTED)";

impl<S: Subject> Arena<S> {
    pub(super) async fn sync_error(&mut self) -> Result<Proof> {
        let victim = self.any_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let pid = self.cluster.pid(victim)?;
        let tracer = Tracer::attach(pid, &self.cluster.folders().logs(), "error=EIO", "").await?;
        let ended =
            wait_for("the node to end", ENDS_AT_MOST, async || self.cluster.ended(victim).ok().flatten())
                .await;
        let since = self.now_ms();
        let failed = tracer.detach()?.matches(INJECTED).count();
        let status = ended.with_context(|| format!("{failed} syncs failed and it runs on"))?;
        ensure!(failed > 0, "it ended with {status}, but no sync failed");
        ensure!(!status.success(), "it ended as if all were well");
        let resumed = self.load.resumed(since).await?;
        self.cluster.run(victim, &[])?;
        let role = if victim == leader { "the leader" } else { "a follower" };
        Ok(Proof {
            what: format!(
                "{failed} syncs of {role}, {}, ended with EIO; pid {pid} ended by itself: {status}",
                self.name(victim)
            ),
            effect: format!("next write after {} ms", resumed.as_millis()),
        })
    }

    pub(super) async fn slow_disk(&mut self) -> Result<Proof> {
        let victim = self.any_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let (before, length) = (self.load.recorder().totals(), self.length(2_500, 5_000));
        let slow = self.length(*SLOW_MS.start(), *SLOW_MS.end());
        let (pid, logs) = (self.cluster.pid(victim)?, self.cluster.folders().logs());
        let tracer = Tracer::attach(pid, &logs, &delay(slow), "").await?;
        self.last(length).await;
        let delayed = tracer.detach()?.matches(DELAYED).count();
        ensure!(delayed > 0, "no sync was slow");
        let after = self.load.recorder().totals();
        let role = if victim == leader { "the leader" } else { "a follower" };
        Ok(Proof {
            what: format!(
                "{delayed} syncs of {role}, {}, took {} ms longer",
                self.name(victim),
                slow.as_millis()
            ),
            effect: format!(
                "{} writes acknowledged meanwhile, {} requests refused or unanswered",
                after.0 - before.0,
                after.1 - before.1
            ),
        })
    }
}
