//! Generates the manual's list of commands, and checks that it is current.

use std::{env, fmt::Write as _, fs};

use clap::Command;

use crate::convention;

const PAGE: &str = "../../docs/reference/commands.md";
const HEADER: &str = "# Commands

<!-- Generated: UPDATE_EXPECT=1 cargo xtask test --filter photon-cli::reference -->

Add `--help` to a command for its arguments and options. See also the [conventions and exit codes](cli.md).

| command | description |
| --- | --- |
";

fn add_rows(page: &mut String, path: &str, command: &Command) {
    if !command.is_subcommand_required_set() {
        let about = command.get_about().unwrap().to_string().replace('|', "\\|");
        writeln!(page, "| `{path}` | {about} |").unwrap();
    }
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        add_rows(page, &format!("{path} {}", child.get_name()), child);
    }
}

#[test]
fn page_lists_every_command() {
    let mut page = HEADER.to_owned();
    add_rows(&mut page, "photon", &convention::command());
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    let is_current = fs::read_to_string(PAGE).unwrap() == page;
    assert!(is_current, "{PAGE} is out of date; run this test with UPDATE_EXPECT=1");
}
