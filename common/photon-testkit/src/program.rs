//! Checks that apply to every command-line program.

use std::{fs, process::Command};

/// Checks that the program at `path`, which users know as `name`, generates shell completions and manual
/// pages.
pub fn check_completions_and_manual(path: &str, name: &str) {
    let run = |arguments: &[&str]| {
        let output = Command::new(path).args(arguments).env_clear().output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(run(&["completions", "bash"]).contains(&format!("complete -F _{name}")));

    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("share/man1");
    run(&["man", pages.to_str().unwrap()]);
    for page in [name.to_owned(), format!("{name}-completions")] {
        let text = fs::read_to_string(pages.join(format!("{page}.1"))).unwrap();
        assert!(text.contains(".SH SYNOPSIS"), "{page}: {text}");
    }
}
