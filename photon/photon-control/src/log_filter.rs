//! Keeps log filters for `photon_join` working, although the process's code is in other crates.

use photon_runtime::LogConfig;
use serde::{Deserialize as _, Deserializer};

const RELEASED_CRATE: &str = "photon_join";
/// Released targets, each with a target that has its code now.
const MOVED_TARGETS: [(&str, &str); 4] = [
    (RELEASED_CRATE, "photon_control"),
    (RELEASED_CRATE, "photon_cluster"),
    ("photon_join::backends", "photon_control::migrations"),
    ("photon_join::control::backups", "photon_cluster::backups"),
];

/// Reads the `[log]` section, and extends its filter.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogConfig, D::Error> {
    let mut log = LogConfig::deserialize(deserializer)?;
    log.filter = with_moved_targets(&log.filter);
    Ok(log)
}

/// Repeats each directive for a released target with the current ones. An explicit directive for a current
/// target takes precedence.
fn with_moved_targets(filter: &str) -> String {
    let directives: Vec<_> = filter.split(',').map(str::trim).collect();
    let mut extended = filter.to_owned();
    for directive in &directives {
        for (released, current) in MOVED_TARGETS {
            let Some(rest) = directive.strip_prefix(released) else { continue };
            let repeated = format!("{current}{rest}");
            if directives.iter().all(|explicit| selector(explicit) != selector(&repeated)) {
                extended = format!("{extended},{repeated}");
            }
        }
    }
    extended
}

/// Returns a directive without its level.
fn selector(directive: &str) -> &str {
    directive.rsplit_once('=').map_or(directive, |(selector, _level)| selector)
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn effective_filter(filter: &str) -> String {
        let config: Config = toml::from_str(&format!("log.filter = {filter:?}")).unwrap();
        config.log.filter
    }

    #[test]
    fn released_target_selects_the_moved_code() {
        let filter = effective_filter("warn,photon_join=debug");

        assert_eq!(filter, "warn,photon_join=debug,photon_control=debug,photon_cluster=debug");
        assert_eq!(effective_filter(&filter), filter);
        assert!(effective_filter("photon_join::audit=trace").contains(",photon_control::audit=trace"));
    }

    #[test]
    fn explicit_directives_are_kept() {
        assert_eq!(effective_filter("info,h2=warn"), "info,h2=warn");
        assert_eq!(
            effective_filter("photon_control=warn,photon_join=debug"),
            "photon_control=warn,photon_join=debug,photon_cluster=debug"
        );
    }
}
