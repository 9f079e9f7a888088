//! The problems that an operator has accepted, or silenced for a time.
//!
//! A hidden problem is still checked. One that was notified therefore ends when it really ends.

use std::collections::BTreeMap;

use metadata_store::{Entity, MetadataStore, StoreError, Version, encode};
use photon_join_proto::cloud::{CreateSilenceRequest, Problem, Silence};
use photon_projects::layout::control::SILENCES;
use photon_runtime::advice::{invalid_field, invalid_request};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{findings::Findings, is_error};

const SILENCES_MAX: usize = 200;
const LIFETIME_S_MAX: u32 = 30 * 86_400;
const COMMENT_BYTES_MAX: usize = 200;
/// A silence from further in the future was created under a wrong clock, and would outlast its lifetime.
const CREATION_LEAD_MS_MAX: u64 = 3_600_000;

/// All silences at one version.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Silences {
    /// Keyed by the problem's ID and severity, so that silencing an error keeps an accepted warning.
    entries: BTreeMap<String, Silence>,
    #[serde(skip)]
    version: Version,
}

impl Entity for Silences {
    const KIND: &'static str = "Silences";
    const SCHEMA: u32 = 1;
}

impl Silences {
    pub(crate) async fn read(store: &dyn MetadataStore) -> Result<Self, StoreError> {
        let Some(record) = store.get(SILENCES, Version::ABSENT).await? else { return Ok(Self::default()) };
        Ok(Self { version: record.version, ..record.decode()? })
    }

    pub(crate) async fn write(&self, store: &dyn MetadataStore) -> Result<(), StoreError> {
        store.compare_and_set(SILENCES, self.version, encode(self)?).await.map(drop)
    }

    pub(crate) fn active(&self, now_ms: u64) -> impl Iterator<Item = &Silence> {
        self.entries.values().filter(move |silence| is_active(silence, now_ms))
    }

    /// Hides the silenced findings, and returns them.
    pub(super) fn apply(&self, findings: &mut Findings, now_ms: u64) -> Vec<Problem> {
        let mut silenced = Vec::new();
        for silence in self.active(now_ms) {
            let is_covered = |problem: &Problem| !is_error(problem) || problem.severity == silence.severity;
            if findings.found.get(&silence.problem_id).is_some_and(|finding| is_covered(&finding.problem)) {
                silenced.extend(findings.hide(&silence.problem_id));
            }
        }
        silenced
    }

    /// Adds a silence for each of `problems` that the request names, and returns them.
    pub(crate) fn create(
        &mut self,
        request: &CreateSilenceRequest,
        problems: &[Problem],
        author: &str,
        now_ms: u64,
    ) -> Result<Vec<Silence>, Status> {
        let CreateSilenceRequest { kind, subject, lifetime_s, comment } = request;
        if *lifetime_s > LIFETIME_S_MAX {
            return Err(invalid_request("lifetime_s", "a silence lasts at most 30 days"));
        }
        if comment.len() > COMMENT_BYTES_MAX {
            return Err(invalid_field("comment", format!("expected at most {COMMENT_BYTES_MAX} bytes")));
        }
        self.entries.retain(|_, silence| is_active(silence, now_ms));
        let mut created = Vec::new();
        for problem in problems
            .iter()
            .filter(|problem| selects(kind, &problem.kind) && selects(subject, &problem.subject))
        {
            if is_error(problem) && *lifetime_s == 0 {
                let message = format!(
                    "{} is an error, so its silence must expire; use `photon silence create --expires-in`",
                    problem.id
                );
                return Err(Status::failed_precondition(message));
            }
            let silence = Silence {
                problem_id: problem.id.clone(),
                kind: problem.kind.clone(),
                subject: problem.subject.clone(),
                severity: problem.severity.clone(),
                comment: comment.clone(),
                created_by: author.to_owned(),
                created_unix_ms: now_ms,
                expires_unix_ms: if *lifetime_s == 0 { 0 } else { now_ms + u64::from(*lifetime_s) * 1_000 },
            };
            self.entries.insert(format!("{} {}", problem.id, problem.severity), silence.clone());
            created.push(silence);
        }
        if created.is_empty() {
            return Err(Status::not_found(
                "there is no such problem now; see CHECK and WHERE in: photon doctor",
            ));
        }
        if self.entries.len() > SILENCES_MAX {
            return Err(Status::resource_exhausted(format!("a cloud has at most {SILENCES_MAX} silences")));
        }
        Ok(created)
    }

    pub(crate) fn delete(&mut self, kind: &str, subject: &str) -> Result<Vec<Silence>, Status> {
        let deleted = self
            .entries
            .extract_if(.., |_, silence| selects(kind, &silence.kind) && selects(subject, &silence.subject));
        let deleted: Vec<_> = deleted.map(|(_, silence)| silence).collect();
        if deleted.is_empty() {
            return Err(Status::not_found("there is no such silence; see: photon silence list"));
        }
        Ok(deleted)
    }
}

fn selects(filter: &str, value: &str) -> bool {
    filter.is_empty() || filter.trim().eq_ignore_ascii_case(value)
}

fn is_active(silence: &Silence, now_ms: u64) -> bool {
    let start_ms = silence.created_unix_ms.saturating_sub(CREATION_LEAD_MS_MAX);
    silence.expires_unix_ms == 0 || (start_ms..silence.expires_unix_ms).contains(&now_ms)
}

#[cfg(test)]
mod tests {
    use std::slice;

    use photon_cluster::problems::{error, warning};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn silence(problem: &Problem, lifetime_s: u32) -> Result<Silences, Status> {
        let request = CreateSilenceRequest { kind: "Disk".to_owned(), lifetime_s, ..Default::default() };
        let mut silences = Silences::default();
        silences.create(&request, slice::from_ref(problem), "olga", NOW_MS)?;
        Ok(silences)
    }

    fn hides(silences: &Silences, problem: &Problem, now_ms: u64) -> bool {
        let mut findings = Findings::default();
        findings.add("source", [problem.clone()]);
        silences.apply(&mut findings, now_ms);
        findings.found.is_empty()
    }

    #[test]
    fn accepted_warning_hides_neither_its_error_nor_another_subject() {
        let low = warning("disk", "a", "low", "");
        let silences = silence(&low, 0).unwrap();

        assert!(hides(&silences, &low, u64::MAX));
        assert!(!hides(&silences, &error("disk", "a", "full", ""), NOW_MS));
        assert!(!hides(&silences, &warning("disk", "b", "low", ""), NOW_MS));
    }

    #[test]
    fn silence_of_an_error_ends_even_after_a_wrong_clock() {
        let full = error("disk", "a", "full", "");
        silence(&full, 0).unwrap_err();
        let silences = silence(&full, 60).unwrap();

        let times = [NOW_MS - 86_400_000, NOW_MS + 59_999, NOW_MS + 60_000];
        assert_eq!(times.map(|now_ms| hides(&silences, &full, now_ms)), [false, true, false]);
    }
}
