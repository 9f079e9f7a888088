//! Tests of the simulator: it is deterministic, passes on correct code, and finds the planted bugs.

use std::process::{Command, Output};

use photon_testkit::cases;

#[expect(clippy::unwrap_used, reason = "a test that cannot run its program fails")]
fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_flaredb-sim")).args(arguments).output().unwrap()
}

fn stdout_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn same_seed_gives_the_same_trace() {
    for seed in ["2", "3"].into_iter().take(cases(1, 2)) {
        let runs = [(); 2].map(|()| stdout_text(&sim(&["one", "--seed", seed, "--verbose"])));
        assert!(runs[0].contains("trace"));
        assert_eq!(runs[0], runs[1]);
    }
}

#[test]
fn some_seeds_pass() {
    let seeds = cases("2", "6");
    let output = sim(&["--seeds", seeds]);
    assert!(output.status.success(), "{}", stdout_text(&output));
    assert!(stdout_text(&output).contains(&format!("{seeds} passed, 0 failed")));
}

/// With this seed, a learner is added before the leader's first entry is committed. A retry without a delay
/// keeps the simulated clock from advancing, and the run times out.
#[test]
fn rejected_membership_change_does_not_spin() {
    let output = sim(&["--seeds", "1", "--from", "57139"]);
    assert!(output.status.success(), "{}", stdout_text(&output));
}

#[test]
fn acknowledged_entries_survive_power_cuts() {
    let output = sim(&["power-cut", "--points", cases("100", "500")]);
    assert!(output.status.success(), "{}", stdout_text(&output));
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    let output = sim(&["--seeds", "200", "--plant", "all"]);
    assert!(output.status.success(), "{}", stdout_text(&output));
}

#[cfg(feature = "planted")]
#[test]
fn power_cut_detects_skipped_fsync() {
    assert!(!sim(&["power-cut", "--points", "500", "--plant", "skip-fsync"]).status.success());
}
