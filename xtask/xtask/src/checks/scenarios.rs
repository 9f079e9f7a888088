//! The stage that runs `photon-e2e` and follows its output.

use std::fs;

use anyhow::{Context as _, Result};
use xtask::{selection::Tier, summary::Outcome};

use super::{Options, split_args};
use crate::{
    harness, progress,
    relay::{self, Line},
};

pub(super) fn run(options: &Options) -> Result<Vec<Outcome>> {
    let results = tempfile::NamedTempFile::new()?;
    let mut arguments = split_args(&format!("--tier {} --seed {}", options.tier, options.seed()));
    arguments.extend(options.service.map(|service| format!("--service={service}").into()));
    arguments.push(format!("--filter={}", options.filter).into());
    let mut command = harness::e2e_command(&arguments)?;
    command.arg("--results").arg(results.path());
    let mut tracker = Tracker { prints_passes: options.tier != Tier::Gate, ..Tracker::default() };
    relay::run(&mut command, |line| {
        let action = tracker.classify(line);
        progress::set_status(tracker.status());
        action
    })?;
    serde_json::from_slice(&fs::read(results.path())?).context("the scenarios left no results")
}

/// Counts finished scenarios. It only affects what is displayed: verdicts come from the results file.
#[derive(Debug, Default)]
struct Tracker {
    /// Outside the gate, passing scenarios report measurements.
    prints_passes: bool,
    total: usize,
    finished: usize,
    is_hiding: bool,
}

impl Tracker {
    fn classify(&mut self, line: &str) -> Line {
        let header = line.split_once(" scenarios with seed ");
        let has_times = line.ends_with(" s CPU)");
        let is_failure = line.starts_with("FAIL ") && has_times;
        let is_pass = line.starts_with("PASS ") && has_times;
        let is_skip = line.starts_with("SKIP ") && line.contains(" (needs ");
        if let Some(total) = header.and_then(|(total, _)| total.parse().ok()) {
            self.total = total;
            self.finished = 0;
            self.is_hiding = true;
        } else if is_failure || is_pass || is_skip {
            self.finished += 1;
            self.is_hiding = !is_failure;
        } else if ["error: ", "thread '", "the report is "].iter().any(|start| line.starts_with(start)) {
            self.is_hiding = false;
        }
        if self.is_hiding && !self.prints_passes { Line::Hide } else { Line::Print }
    }

    fn status(&self) -> String {
        format!("{}/{} scenarios", self.finished, self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_prints_only_failures_and_the_report() {
        let lines = [
            ("4 scenarios with seed 1", Line::Hide),
            ("PASS a (1.0 s, 0.5 s CPU)", Line::Hide),
            ("  a measurement", Line::Hide),
            ("FAIL b (1.0 s, 0.5 s CPU)", Line::Print),
            ("PASS in the output of b", Line::Print),
            ("SKIP c (needs root)", Line::Hide),
            ("the report is report.html", Line::Print),
        ];
        let mut gate = Tracker::default();
        let mut full = Tracker { prints_passes: true, ..Tracker::default() };
        for (line, expected) in lines {
            assert_eq!(gate.classify(line), expected, "{line}");
            assert_eq!(full.classify(line), Line::Print, "{line}");
        }
        assert_eq!(gate.status(), "3/4 scenarios");
    }
}
