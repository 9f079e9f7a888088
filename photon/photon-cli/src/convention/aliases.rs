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
    use clap::{CommandFactory as _, FromArgMatches as _};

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

    #[test]
    fn earlier_names_parse_like_the_documented_ones() {
        let parse = |command_line: &str| {
            let args = ["photon"].into_iter().chain(command_line.split(' '));
            let matches = add(Cli::command()).try_get_matches_from(args).unwrap();
            format!("{:?}", Cli::from_arg_matches(&matches).unwrap())
        };
        for documented in [
            "lb node list",
            "lb address-pool update office --node a --node b",
            "net node remove a",
            "net plug web --namespace web --node a",
            "vm node drain a",
            "vm list --node a",
            "vm launch debian --node a",
            "vm group create web --place node",
            "vm stop web --timeout 5m",
            "vm move web a --timeout 5m",
            "vm exec --timeout 5m web true",
        ] {
            let earlier = documented.replace("node", "machine").replace("--timeout", "--patience");
            assert_eq!(parse(&earlier), parse(documented));
        }
    }

    #[test]
    fn help_omits_earlier_names() {
        fn visit(command: &mut Command) {
            let help = command.render_long_help().to_string().to_lowercase();
            let unwrapped = help.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(!unwrapped.replace("virtual machine", "").contains("machine"), "{help}");
            assert!(!help.contains("patience"), "{help}");
            command.get_subcommands_mut().for_each(visit);
        }
        let mut photon = Cli::command();
        photon.build();
        visit(&mut photon);
    }
}
