//! Stage selection, and how a failure affects the remaining stages.

use anyhow::bail;
use clap::FromArgMatches as _;

use super::*;

fn parse(line: &str) -> Options {
    let command = Options::augment_args(clap::Command::new("test").no_binary_name(true));
    let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
    Options::from_arg_matches(&matches).unwrap()
}

fn selected(line: &str) -> Result<Vec<&'static str>> {
    let options = parse(line);
    let stages = select(test_stages(&options), &options.stage)?;
    Ok(stages.iter().map(|stage| stage.name).collect())
}

#[test]
fn test_runs_no_static_check_by_default() {
    assert_eq!(selected("").unwrap(), ["build", "tests", "doc tests", "simulation", "e2e"]);
    assert_eq!(selected("--filter x").unwrap(), ["build", "tests", "e2e"]);
}

#[test]
fn filter_for_crate_tests_builds_no_scenarios() {
    assert_eq!(selected("--filter flaredb-server").unwrap(), ["build", "tests"]);
    assert_eq!(selected("--filter damage::single").unwrap(), ["build", "tests"]);
}

#[test]
fn test_still_runs_a_static_check_by_name() {
    for name in ["format", "scripts", "web", "clippy", "tidy", "ebpf", "docs"] {
        assert_eq!(selected(&format!("--stage {name}")).unwrap(), [name]);
    }
}

#[test]
fn only_the_full_tier_checks_the_api() {
    assert_eq!(selected("--tier full --stage api").unwrap(), ["api programs", "api items"]);
    assert!(selected("--stage api").is_err());
}

#[test]
fn exact_stage_name_wins_over_a_substring() {
    assert_eq!(selected("--stage tests").unwrap(), ["tests"]);
    assert_eq!(selected("--stage doc").unwrap(), ["docs", "doc tests"]);
    assert!(selected("--stage typo").is_err());
}

#[test]
fn only_a_required_stage_stops_the_run() {
    let actions = [
        Action::Check(|_| bail!("check")),
        Action::Suite("suite", |_| bail!("suite")),
        Action::Required(|_| Ok(())),
        Action::Required(|_| bail!("required")),
        Action::Check(|_| Ok(())),
    ];
    let stages = actions.map(|action| Stage { name: "docs", is_chosen: true, needs: &[], action });

    let report = run_stages(&stages, &parse("")).unwrap();

    assert_eq!(summary::counts(&report.outcomes), "1 passed, 3 failed, 0 skipped");
    assert_eq!(report.outcomes[0].repeat, "cargo xtask lint --stage docs");
}
