//! Checks the kinds of fixes against the CLI and the console.

use std::{fs, path::Path};

use photon_runtime::advice::FixKind;

/// A value that the argument accepts. Most are names.
fn example(argument: &str) -> &'static str {
    match argument {
        "traffic" => "tcp:443",
        "peer" | "address" | "pairs" | "data" => "192.0.2.1",
        "cidr" | "cidrs" => "192.0.2.0/24",
        "member" | "address:port" => "192.0.2.1:80",
        "scheme" => "2+1",
        "type" => "A",
        "mac" => "02:00:00:00:00:01",
        "location" => "/backups",
        "host" | "hosts" | "zone" | "domain" => "example.org",
        _ => "80",
    }
}

#[test]
fn cli_parses_the_command_of_each_kind() {
    let mut cli = super::command();
    for kind in FixKind::ALL {
        let words = kind.command().split(' ').filter(|word| word.starts_with(char::is_uppercase));
        let arguments = words.map(|word| word.trim_end_matches([']', '.']).to_lowercase());
        let fix = arguments.fold(kind.fix(), |fix, argument| fix.with(&argument, example(&argument)));

        let result = cli.try_get_matches_from_mut([vec!["photon".to_owned()], fix.args()].concat());

        assert!(result.is_ok(), "{fix}: {}", result.unwrap_err());
    }
}

/// The console takes a fix's arguments by the names in its command, and shows that command before it acts.
#[test]
fn console_has_the_same_command_for_each_kind() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../photon-console/web/pages/fixes");
    let mut compared = 0;
    for entry in fs::read_dir(dir).unwrap() {
        for definition in fs::read_to_string(entry.unwrap().path()).unwrap().split("kind: \"").skip(1) {
            let (name, rest) = definition.split_once("\",").unwrap();
            let kind = FixKind::ALL.iter().find(|kind| kind.name() == name);
            assert!(kind.is_some(), "no server sends {name}");
            if let Some(command) = rest.trim_start().strip_prefix("command: \"") {
                assert_eq!(command.split('"').next(), kind.map(|kind| kind.command()), "{name}");
                compared += 1;
            }
        }
    }
    assert!(compared >= 30, "only {compared} commands were found");
}
