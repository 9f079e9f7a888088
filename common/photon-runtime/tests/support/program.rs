//! What every program has beside its own verbs: completions for shells, and a manual. The tests of each program include this
//! file.

use std::{fs, path::Path, process::Command};

/// The program of the package that these tests are compiled in.
fn program() -> &'static Path {
    let programs = [
        option_env!("CARGO_BIN_EXE_chainfire"),
        option_env!("CARGO_BIN_EXE_flaredb"),
        option_env!("CARGO_BIN_EXE_flashdns"),
        option_env!("CARGO_BIN_EXE_lightningstor"),
        option_env!("CARGO_BIN_EXE_photon-cli"),
    ];
    Path::new(programs.into_iter().flatten().next().unwrap())
}

/// Its name, by which people know it.
fn name() -> &'static str {
    let file = program().file_name().unwrap().to_str().unwrap();
    file.trim_end_matches("-cli")
}

/// Runs it, which must succeed, and returns what it printed.
fn must(words: &[&str]) -> String {
    let ended = Command::new(program()).args(words).env_clear().output().unwrap();
    assert!(ended.status.success(), "{words:?}: {ended:?}");
    String::from_utf8(ended.stdout).unwrap()
}

#[test]
fn completion_script_is_printed_for_a_shell() {
    assert!(must(&["completions", "bash"]).contains(&format!("complete -F _{}", name())));
}

#[test]
fn manual_has_a_page_for_the_program_and_for_each_verb() {
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("share/man1");
    must(&["man", pages.to_str().unwrap()]);
    for page in [name().to_owned(), format!("{}-completions", name())] {
        let text = fs::read_to_string(pages.join(format!("{page}.1"))).unwrap();
        assert!(text.contains(".SH SYNOPSIS"), "{page}: {text}");
    }
}
