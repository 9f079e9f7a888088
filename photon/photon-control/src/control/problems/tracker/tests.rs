//! Timelines of one problem, with one character per evaluation.

use proptest::{prelude::*, test_runner::RngSeed};

use photon_cluster::problems::{error, warning};

use super::*;

const STEP: Duration = Duration::from_secs(5);

fn running() -> Tracker {
    Tracker { uptime: STARTUP_GRACE, ..Tracker::default() }
}

/// `e` is an error, `w` a warning, `?` unknown, `s` a symptom and `.` absent.
fn findings(observation: char) -> Findings {
    let mut findings = Findings::default();
    match observation {
        'e' => findings.add("source", [error("process", "a", "down", "start it")]),
        'w' => findings.add("source", [warning("process", "a", "slow", "wait")]),
        '?' => findings.mark_unknown("source"),
        's' => findings.symptoms.extend(["process/a".to_owned()]),
        _ => {}
    }
    findings
}

/// Returns the announced severity after each observation.
fn replay(tracker: &mut Tracker, observations: &str) -> String {
    let step = |observation| {
        tracker.update(&findings(observation), STEP, 1_000);
        tracker.announced().first().and_then(|problem| problem.severity.chars().next()).unwrap_or('.')
    };
    observations.chars().map(step).collect()
}

#[test]
fn problems_begin_and_end_after_their_delays() {
    for (observations, expected) in [
        ("eeeeee......", "............"),
        ("eeeeeee......", "......eeeeee."),
        ("wwwww.....w......", "....wwwwwwwwwwww."),
        ("wwwww???????sssssss......", "....wwwwwwwwwwwwwwwwwwww."),
        ("wwwwweeeeeeewwwwww", "....wwwwwwweeeeeew"),
        ("eeeee.eeeee", ".........ee"),
    ] {
        assert_eq!(replay(&mut running(), observations), expected, "{observations}");
    }
}

#[test]
fn slow_start_announces_nothing() {
    assert_eq!(replay(&mut Tracker::default(), "eeeeeeee.."), "..........");
}

#[test]
fn suspension_does_not_count_as_evidence() {
    let mut tracker = running();
    replay(&mut tracker, "e");
    assert!(!tracker.update(&findings('e'), Duration::from_secs(3_600), 1_000));
}

#[test]
fn restart_keeps_problems_and_corrects_future_times() {
    let mut tracker = running();
    replay(&mut tracker, "wwwww");
    let mut tracker = Tracker::restore(&tracker.save());
    tracker.update(&findings('?'), STEP, 9_000);
    assert_eq!(tracker.current()[0].message, "slow (cannot be checked now)");
    assert_eq!(tracker.announced()[0].since_unix_ms, 1_000);
    tracker.update(&findings('w'), STEP, 500);
    assert_eq!(tracker.current()[0].since_unix_ms, 500);
    assert_eq!(Tracker::restore(b"[{").announced(), []);
}

#[test]
fn consequence_is_listed_and_begins_only_after_its_cause() {
    let mut findings = findings('w');
    findings.consequences.insert("process/a".to_owned());
    let mut tracker = running();
    for _ in 0..20 {
        assert!(!tracker.update(&findings, STEP, 0));
    }
    assert_eq!(tracker.current().len(), 1);
    assert_eq!(replay(&mut tracker, "wwww"), "...w");
}

#[test]
fn flood_of_warnings_is_bounded_and_keeps_errors() {
    let mut findings = findings('e');
    let message = "\u{1b}\n€".repeat(500);
    findings.add("source", (0..2_000).map(|index| warning("disk", &index.to_string(), &message, "wait")));
    let mut tracker = running();
    tracker.update(&findings, STEP, 0);
    let problems = tracker.current();
    assert_eq!(problems.len(), 501);
    assert_eq!(problems[0].id, "process/a");
    assert_eq!(problems[1].message, "  €".repeat(200));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn transitions_need_evidence(observations in "(e{1,8}|[?s]{1,8}|[.]{1,8}){1,12}") {
        let announced = replay(&mut running(), &observations);
        for (index, _) in announced.match_indices("e.") {
            prop_assert!(observations[..index + 2].ends_with("......"));
        }
        for (index, _) in announced.match_indices(".e") {
            prop_assert!(observations[..index + 2].ends_with("ee"));
        }
        for (index, _) in observations.match_indices("eeeeeee") {
            prop_assert!(announced[..index + 7].ends_with('e'));
        }
    }
}
