//! Walks all commands, and checks each rule of `docs/reference/cli.md`.

use std::{collections::BTreeSet, fs, path::Path};

use clap::{Arg, Command, FromArgMatches as _};
use photon_advice_check::Checker;

use super::{
    command, duration, help,
    verbs::{self, Effect},
};
use crate::{cli::Cli, invocation::Invocation, selection::is_cloud_wide};

const SCENARIO_COMMANDS: &str = "../../xtask/photon-e2e/src/scenarios/selection/commands.txt";

/// Returns the documented commands and groups with their paths. The path of `photon` itself is empty.
fn all_commands() -> Vec<(String, Command)> {
    let mut pending = vec![(String::new(), command())];
    let mut commands = Vec::new();
    while let Some((path, command)) = pending.pop() {
        for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
            pending.push((format!("{path} {}", child.get_name()).trim().to_owned(), child.clone()));
        }
        commands.push((path, command));
    }
    commands
}

#[track_caller]
fn assert_commands(rule: &str, holds: impl Fn(&str, &Command) -> bool) {
    let mut commands = all_commands();
    commands.retain(|(path, command)| !holds(path, command));
    let paths: Vec<_> = commands.into_iter().map(|(path, _)| path).collect();
    assert!(paths.is_empty(), "{rule}: {paths:?}");
}

#[track_caller]
fn assert_arguments(rule: &str, holds: impl Fn(&Arg) -> bool) {
    let mut violations = Vec::new();
    for (path, command) in all_commands() {
        let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set() && !holds(arg));
        violations.extend(arguments.map(|arg| format!("{path}: {}", arg.get_id())));
    }
    assert!(violations.is_empty(), "{rule}: {violations:?}");
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let probe = Command::new("probe").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    probe.try_get_matches_from(["probe", value]).is_ok()
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

fn has_word(arg: &Arg, words: &str) -> bool {
    let mut own_words = arg.get_long().unwrap_or_default().split('-');
    own_words.any(|own| words.split(' ').any(|word| word == own))
}

#[test]
fn durations_and_sizes_take_units() {
    assert_arguments("the unit belongs in the value", |arg| {
        !has_word(arg, "ms s secs seconds minutes hours days kib mib gib kb mb gb")
            && !["MS", "SECONDS", "MINUTES", "HOURS", "DAYS"].contains(&value_name(arg))
    });
    assert_arguments("a length of time is a DURATION", |arg| {
        !has_word(arg, "timeout interval ttl lifetime delay expires every") || value_name(arg) == "DURATION"
    });
    assert_arguments("an amount of data is a SIZE", |arg| {
        !has_word(arg, "size memory space bytes") || value_name(arg) == "SIZE"
    });
    assert_arguments("the value's name must match its syntax", |arg| match value_name(arg) {
        "DURATION" => (accepts(arg, "2m") || accepts(arg, "48h")) && !accepts(arg, "2x"),
        "TIME" => accepts(arg, "2h") && accepts(arg, "2026-01-31"),
        "SIZE" => ["2G", "2GiB", "1.5GB"].iter().all(|size| accepts(arg, size)) && !accepts(arg, "2x"),
        _ => accepts(arg, "2x") || !(accepts(arg, "2h") || accepts(arg, "2GiB")),
    });
}

#[test]
fn verbs_are_known_and_paired() {
    assert_commands("use a verb of convention/verbs.rs", |_, command| {
        command.has_subcommands() || verbs::effect(command.get_name()).is_some()
    });
    let pairs = [
        ("create", "delete"),
        ("set", "delete"),
        ("add", "remove"),
        ("grant", "revoke"),
        ("enable", "disable"),
        ("attach", "detach"),
        ("allow", "disallow"),
        ("pause", "resume"),
    ];
    assert_commands("a verb needs its opposite", |path, group| {
        let has = |verb| group.get_subcommands().any(|command| command.get_name() == verb);
        // Tokens are revoked.
        path == "token" || pairs.into_iter().all(|(verb, opposite)| !has(verb) || has(opposite))
    });
}

#[test]
fn removing_commands_have_yes() {
    assert_commands("--yes is missing", |_, command| {
        verbs::effect(command.get_name()) != Some(Effect::Removes)
            || command.get_arguments().any(|arg| arg.get_long() == Some("yes"))
    });
}

#[test]
fn earlier_names_are_hidden() {
    assert_commands("an alias is visible", |_, command| command.get_visible_aliases().next().is_none());
    assert_commands("nodes have one group", |path, _| !path.ends_with(" node"));
}

#[test]
fn no_argument_shadows_the_project_option() {
    assert_arguments("clap would take it for --project; give it another ID", |arg| {
        (arg.get_id() == "project") == (arg.get_long() == Some("project"))
    });
}

#[test]
fn help_groups_every_command() {
    let mut grouped = help::GROUPS.map(|(_, names)| names).concat();
    grouped.sort_unstable();
    let mut paths: Vec<_> = all_commands().into_iter().map(|(path, _)| path).collect();
    paths.retain(|path| !path.is_empty() && !path.contains(' '));
    paths.sort();
    assert_eq!(grouped, paths);
}

#[test]
fn released_spellings_mean_the_same() {
    let parse = |line: &str| {
        let matches = command().try_get_matches_from(format!("photon {line}").split(' ')).unwrap();
        format!("{:?}", Cli::from_arg_matches(&matches).unwrap())
    };
    for (released, documented) in [
        ("--timeout-s 60 status --wait-s 120", "--request-timeout 1m status --wait 2m"),
        ("dns record create z a A 1 --ttl-s 3600", "dns record create z a A 1 --ttl 1h"),
        ("lb pool update p --check-interval-ms 2000", "lb pool update p --check-interval 2s"),
        ("lb listener update l --hsts-max-age-s -1", "lb listener update l --hsts-max-age off"),
        ("pki init --dir d --cluster c --days 30", "pki init --dir d --cluster c --expires-in 30d"),
        ("project limit p --retention-days 7", "project limit p --retention 7d"),
        ("vm --project p volume grow v 2G", "--project p vm volume resize v 2G"),
        ("net encryption on", "net encryption enable"),
    ] {
        assert_eq!(parse(released), parse(documented));
    }
}

#[test]
fn selection_scenario_runs_every_changing_command() {
    let table = fs::read_to_string(SCENARIO_COMMANDS).unwrap();
    let rows: Vec<_> = table.lines().filter_map(|line| line.split_once(": ")).collect();
    assert_commands("add these to the scenario's selection/commands.txt", |path, command| {
        let is_covered = rows.iter().any(|(callers, line)| {
            let needs_project = ["all", "users", "operator", "absent"].contains(callers);
            (needs_project || is_cloud_wide(path)) && format!("{line} ").starts_with(&format!("{path} "))
        });
        is_covered || command.has_subcommands() || verbs::effect(command.get_name()) == Some(Effect::Reads)
    });
}

fn advice_checker() -> Checker {
    Checker::with_rule(command(), |command, matches, args| {
        duration::require_units(&Invocation::new(command, matches), args).map_err(|misuse| misuse.0)
    })
}

#[test]
fn advice_in_messages_fits_the_command_line() {
    advice_checker().assert_workspace();
}

#[test]
fn planted_advice_is_refused() {
    let mut checker = advice_checker();
    assert_eq!(checker.check_message("run: photon storage disk drain {id} --reduce-redundancy"), [""; 0]);
    for message in [
        "accept that with: photon node drain {name} --reduce-redundancy",
        "update the units: photon install",
        "run: photon vm move web --mode slowly",
        "run: photon dns record create example.org www A 192.0.2.1 --ttl 60",
    ] {
        assert_eq!(checker.check_message(message).len(), 1, "{message}");
    }
}

/// Collects the fields of serializable structs that lack a conventional name.
fn find_unconventional_fields(dir: &Path, fields: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_unconventional_fields(&path, fields);
            continue;
        }
        let mut is_serialized = false;
        let mut previous = "";
        for line in fs::read_to_string(&path).unwrap().lines() {
            is_serialized |= line.starts_with("#[derive(") && line.contains("Serialize");
            is_serialized &= line != "}" && !line.is_empty();
            let name =
                line.split_once(": ").and_then(|(left, _)| left.rsplit(' ').next()).unwrap_or_default();
            let is_unconventional = name == "project"
                || name.contains("machine")
                || ["minutes", "hours", "days", "seconds", "_at"].iter().any(|end| name.ends_with(end));
            let is_handled =
                line.contains("//") || previous.contains("\"json::") || previous.contains("(skip)");
            if is_serialized && is_unconventional && !is_handled {
                fields.insert(format!("{}: {name}", path.display()));
            }
            previous = line;
        }
    }
}

#[test]
fn json_fields_have_conventional_names() {
    let mut fields = BTreeSet::new();
    find_unconventional_fields(Path::new("src"), &mut fields);
    assert!(fields.is_empty(), "rename these, or use convention/json.rs if they are released: {fields:?}");
}
