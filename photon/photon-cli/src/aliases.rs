//! Common aliases for subcommands, such as `ls` for `list`, in every command group.

use clap::Command;

const SYNONYMS: [&[&str]; 3] =
    [&["list", "ls"], &["delete", "remove", "release", "revoke", "rm"], &["create", "launch", "add"]];

/// Recursively adds each subcommand's synonyms as aliases. If a group has two subcommands from the same set
/// of synonyms, an alias would be ambiguous, so none is added.
pub(crate) fn add(group: Command) -> Command {
    let names: Vec<_> = group.get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let is_taken = |name: &&str| names.iter().any(|existing| existing == name);
    group.mut_subcommands(|command| {
        let synonyms = SYNONYMS.into_iter().find(|synonyms| synonyms.contains(&command.get_name()));
        let synonyms = synonyms
            .filter(|synonyms| synonyms.iter().copied().filter(is_taken).count() == 1)
            .unwrap_or_default();
        let existing_aliases: Vec<_> = command.get_all_aliases().map(str::to_owned).collect();
        let new_aliases = synonyms
            .iter()
            .copied()
            .filter(|name| !is_taken(name) && !existing_aliases.iter().any(|alias| alias == name));
        add(command).aliases(new_aliases)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn aliases_parse_unless_ambiguous() {
        let parses = |command_line: &str| {
            add(Cli::command())
                .try_get_matches_from(["photon"].into_iter().chain(command_line.split(' ')))
                .is_ok()
        };
        for command_line in [
            "vm ls",
            "vm create debian",
            "node delete m2",
            "lb rm web --recursive",
            "storage bucket rm b --cascade --project p",
            "net port create shop web",
        ] {
            assert!(parses(command_line), "{command_line}");
        }
        assert!(!parses("net address-group rm office"));
    }
}
