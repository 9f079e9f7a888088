//! The same verb under its usual other names, in every group of commands.

use clap::Command;

const SYNONYMS: [&[&str]; 3] =
    [&["list", "ls"], &["delete", "remove", "release", "revoke", "rm"], &["create", "launch", "add"]];

/// Where a group has one verb of a set, the others mean it too. Where it has two, they differ, and nothing is guessed.
pub(crate) fn add(group: Command) -> Command {
    let names: Vec<_> = group.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    let is_taken = |name: &&str| names.iter().any(|taken| taken == name);
    group.mut_subcommands(|verb| {
        let set = SYNONYMS.into_iter().find(|set| set.contains(&verb.get_name()));
        let set = set.filter(|set| set.iter().copied().filter(is_taken).count() == 1).unwrap_or_default();
        let known: Vec<_> = verb.get_all_aliases().map(str::to_owned).collect();
        add(verb).aliases(
            set.iter().copied().filter(|name| !is_taken(name) && !known.iter().any(|known| known == name)),
        )
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn usual_spellings_are_understood_unless_they_are_ambiguous() {
        let is_understood = |typed: &str| {
            add(Cli::command()).try_get_matches_from(["photon"].into_iter().chain(typed.split(' '))).is_ok()
        };
        for typed in [
            "vm ls",
            "vm create debian",
            "node delete m2",
            "lb rm web --recursive",
            "storage bucket rm b --cascade --project p",
            "net port create shop web",
        ] {
            assert!(is_understood(typed), "{typed}");
        }
        assert!(!is_understood("net address-group rm office"));
    }
}
