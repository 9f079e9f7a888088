//! Keeps the fuzz targets working between fuzzing runs.

use photon_fuzz::TARGETS;

/// A seed that its parser rejects would leave the code behind that check unexplored.
#[test]
fn seeds_are_accepted() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{}", target.name);
        for seed in seeds {
            assert!((target.check)(&seed), "{}: {}", target.name, seed.escape_ascii());
        }
    }
}

#[test]
fn truncated_seeds_keep_invariants() {
    for target in TARGETS {
        let mut rejected = 0;
        for seed in (target.seeds)() {
            rejected += (0..4).filter(|quarters| !(target.check)(&seed[..seed.len() * quarters / 4])).count();
        }
        assert!(rejected > 0, "{} accepts everything", target.name);
    }
}

#[test]
fn manifest_lists_every_target() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    let mut listed: Vec<_> = manifest["package"]["metadata"]["targets"].as_table().unwrap().keys().collect();
    listed.sort();
    assert_eq!(listed, TARGETS.iter().map(|target| target.name).collect::<Vec<_>>());
}
