//! Checks what clients observed against the full history of the records.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use tokio::time::timeout;

use super::{
    Service, access::Access, dns, forms::Writer, invariants, objects, program::Program, records::Records,
    resources::Stop,
};
use crate::faults::{
    check::{Revision, watch::Watched},
    history::{self, Operation},
    load::strong,
    verdict::{self, Verdict},
};

const SILENCE_AT_MOST: Duration = Duration::from_secs(20);

impl Service {
    /// Ends it, and writes its notes to the folder.
    ///
    /// # Errors
    /// When its history cannot be read back.
    pub(super) async fn judge(&mut self, folder: &Path) -> Result<Verdict> {
        let name = self.name();
        let notes = |what: &str| folder.join(format!("{name}-{what}.jsonl"));
        self.shared.stop(&mut self.clients).await?;
        let last = strong::last_write(&self.shared, &mut self.access).await;
        let operations = self.shared.recorder.operations();
        history::save(&notes("operations"), &operations)?;
        let last = last?;
        let stop = Stop::new(last, &operations);
        let watched = self.watched(last).await?;
        history::save(&notes("watches"), &watched)?;
        let mut verdict = Verdict::default();
        let answers = self.answers(&operations, &mut verdict).await?;
        self.programs.iter_mut().try_for_each(Program::stop)?;
        let records = self.home.records(self.form).await?;
        if !self.access.wanted().is_empty() {
            records.end().await?;
        }
        let found = records.all().await?;
        let log = history(&records, last_revision(&found)?).await?;
        history::save(&notes("revisions"), &log)?;
        let (operations, known) = self.access.matched(operations, &log);
        verdict.strong(&operations, &known);
        if !watched.is_empty() {
            verdict.watches(&watched, &log);
        }
        verdict.durable(&found, &log);
        match &self.access {
            Access::Balancers(things) => things.judge(&log, &stop, &mut verdict),
            Access::Nets(things) => things.judge(&log, &stop, &mut verdict),
            Access::Hosts(things) => things.judge(&log, &stop, &mut verdict),
            Access::Objects(_) => {
                let what = format!("{} asked for", answers.len());
                verdict.add("objects", &what, objects::check(&answers, &found));
            }
            Access::Dns(_) => judge_names(&answers, &found, &log, &mut verdict),
        }
        Ok(verdict)
    }

    /// What watches were told, once they have the last write.
    async fn watched(&mut self, told: u64) -> Result<Vec<Watched>> {
        let mut last = told;
        // S3 does not tell the revision.
        if self.form.writer == Writer::LightningStor && !self.watchers.is_empty() {
            let found = self.home.records(self.form).await?.all().await?;
            last = last_revision(&found)?;
        }
        self.shared.end(last, &mut self.watchers).await
    }

    /// What a service answers in the end for each key that was ever asked for; and whether FlashDNS always answered.
    async fn answers(
        &mut self,
        operations: &[Operation],
        verdict: &mut Verdict,
    ) -> Result<Vec<(String, Vec<u8>)>> {
        if let Some(asking) = self.asking.take() {
            match asking.stop().await {
                Ok(answers) => {
                    verdict.add("DNS", &format!("{answers} questions, always answered"), Vec::new())
                }
                Err(error) => verdict.add("DNS", "one question after the other", vec![format!("{error:#}")]),
            }
        }
        let keys: BTreeSet<_> = operations.iter().map(|operation| operation.key.as_str()).collect();
        match &mut self.access {
            Access::Dns(_) => dns::answers(keys),
            Access::Objects(bucket) => bucket.answers(keys).await,
            Access::Balancers(things) => things.end(verdict).await.map(|()| Vec::new()),
            Access::Nets(things) => things.end(verdict).await.map(|()| Vec::new()),
            Access::Hosts(things) => things.end(verdict).await.map(|()| Vec::new()),
        }
    }
}

/// What must hold of names in DNS, which are written in pairs.
fn judge_names(
    answers: &[(String, Vec<u8>)],
    found: &verdict::Records,
    log: &[Revision],
    verdict: &mut Verdict,
) {
    let (bonds, mut broken) = invariants::check(log);
    if bonds == 0 {
        broken.push("none was made".to_owned());
    }
    verdict.add("bonds", &format!("{bonds} were made"), broken);
    verdict.add("names", &format!("{} asked for", answers.len()), dns::check(answers, found));
}

/// The revision of the last write. One that was not answered may have come after the last that was.
fn last_revision(found: &verdict::Records) -> Result<u64> {
    let versions = found.values().map(|(version, _)| *version);
    versions.max().context("what was written last is not there")
}

/// Everything that ever happened, up to a revision.
async fn history(records: &Records, last: u64) -> Result<Vec<Revision>> {
    let mut changes = records.changes(1).await.context("the history cannot be read back")?;
    let mut log: Vec<Revision> = Vec::new();
    while log.last().is_none_or(|entry| entry.revision < last) {
        let next = timeout(SILENCE_AT_MOST, changes.next()).await.context("the history ends early")?;
        let next = next.context("the history ended")?;
        // The last one is kept also without a change: reads may be of it.
        log.extend((!next.events.is_empty() || next.revision >= last).then_some(next));
    }
    Ok(log)
}
