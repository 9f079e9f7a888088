//! Builds a tiny workspace around this crate's build script and `version` module.

use std::{fs, path::Path, process::Command};

use tempfile::TempDir;

const FILES: [(&str, &str); 6] = [
    ("Cargo.toml", "[workspace]\nmembers = ['common/app']\nresolver = '3'"),
    ("common/app/Cargo.toml", "[package]\nname = 'app'\nversion = '1.2.3'\nedition = '2024'"),
    ("common/app/build.rs", include_str!("../../build.rs")),
    ("common/app/src/version.rs", include_str!("../../src/version.rs")),
    ("common/app/src/lib.rs", "pub mod version;"),
    (
        "common/app/src/main.rs",
        r#"fn main() { app::record_commit!(); print!("{}", app::version::description()) }"#,
    ),
];

fn workspace() -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::create_dir_all(dir.path().join("common/app/src")).unwrap();
    for (name, text) in FILES {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

fn shell(dir: &Path, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(dir);
    command.env("CARGO", env!("CARGO")).env("CARGO_TARGET_DIR", "target");
    command.env("CARGO_HOME", dir.join("cargo-home")).env("GIT_CONFIG_GLOBAL", "/dev/null");
    // In offline mode, Cargo refuses to clone even a local repository.
    command.env("CARGO_NET_OFFLINE", "false");
    // Git sets its variables for hooks, which may run the tests.
    for name in ["PHOTON_COMMIT", "GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
        command.env_remove(name);
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Creates a commit, and returns the expected version text.
fn commit(dir: &Path) -> String {
    shell(dir, "git add Cargo.toml common");
    shell(dir, "git -c user.name=Ada -c user.email=ada@example.org commit --allow-empty -m private-subject");
    format!("1.2.3 ({})", &shell(dir, "git rev-parse HEAD")[..8])
}

#[test]
#[ignore = "needs git"]
fn new_commit_recompiles_only_the_binary() {
    let workspace = workspace();
    let dir = workspace.path();
    let library_time = || dir.join("target/debug/libapp.rlib").metadata().unwrap().modified().unwrap();
    shell(dir, "git init");
    assert_eq!(commit(dir), shell(dir, "$CARGO build; target/debug/app"));
    let first_build = library_time();

    assert_eq!(commit(dir), shell(dir, "$CARGO build; target/debug/app"));
    shell(dir, "! grep private-subject target/debug/app");
    assert_eq!(shell(dir, "PHOTON_COMMIT=0123456789 $CARGO build; target/debug/app"), "1.2.3 (01234567)");
    assert_eq!(library_time(), first_build);

    assert_eq!(shell(dir, "rm -rf .git; $CARGO run"), "1.2.3");
}

#[test]
#[ignore = "needs git"]
fn install_from_git_reports_the_commit() {
    let workspace = workspace();
    let dir = workspace.path();
    shell(dir, "git init");
    assert_eq!(commit(dir), shell(dir, "$CARGO install --debug --root . --git file://$PWD app; bin/app"));
}

#[test]
#[ignore = "needs git"]
fn repository_without_a_reflog_reports_each_commit() {
    let workspace = workspace();
    let dir = workspace.path();
    shell(dir, "git init; git config core.logAllRefUpdates false");
    for _ in 0..2 {
        assert_eq!(commit(dir), shell(dir, "$CARGO run"));
    }
}
