//! Tests the API check on a tiny crate, with the installed tool and toolchain.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

use super::{compare, document, programs};
use crate::workspace;

const RELEASED: &str = "pub fn connect() {} pub struct Config { pub port: u16 }";
const WITHOUT_FUNCTION: &str = "pub struct Config { pub port: u16 }";
const WITH_FIELD: &str = "pub fn connect() {} pub struct Config { pub port: u16, pub limit: Option<u8> }";
/// A program that lists every field of a struct.
const PROGRAM: &str = "fn main() { fixture::Config { port: 80 }; }";

/// An added field must fail a released test or example that lists every field.
pub(super) fn check_programs() -> Result<()> {
    let released = create_crate("0.1.0", RELEASED)?;
    for dir in ["tests", "examples"] {
        fs::create_dir(released.path().join(dir))?;
        fs::write(released.path().join(dir).join("program.rs"), PROGRAM)?;
    }
    let check_against = |code| {
        let current = create_crate("0.2.0", code)?;
        let mut cargo = workspace::cargo()?;
        cargo.arg("check").env("CARGO_TARGET_DIR", current.path().join("target"));
        let libraries = programs::build_libraries(cargo, current.path())?;
        programs::check(released.path(), &BTreeSet::from(["fixture".to_owned()]), &libraries)
    };

    check_against(RELEASED)?;
    for dir in ["tests", "examples"] {
        let expected = format!("{dir}/program.rs:\nerror[E0063]: missing field `limit`");
        expect_finding(check_against(WITH_FIELD), &expected)?;
    }
    Ok(())
}

/// A removed function must fail. An added field must fail unless an upgrade note names it.
pub(super) fn check_items() -> Result<()> {
    let released = document_crate("0.1.0", RELEASED)?;
    let without_function = document_crate("0.2.0", WITHOUT_FUNCTION)?;
    let with_field = document_crate("0.2.0", WITH_FIELD)?;

    let result = compare(released.path(), without_function.path(), "`connect`");
    expect_finding(result, "function_missing: function fixture::connect")?;
    let result = compare(released.path(), with_field.path(), "");
    expect_finding(result, "adds_field: field Config.limit")?;
    compare(released.path(), with_field.path(), "`Config.limit`")
}

fn expect_finding(result: Result<()>, expected: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("expected {expected:?}, but the check passed"))?;
    ensure!(error.to_string().contains(expected), "expected {expected:?}, but got: {error:#}");
    Ok(())
}

fn create_crate(version: &str, code: &str) -> Result<TempDir> {
    let dir = TempDir::new()?;
    let package = format!("[package]\nname = 'fixture'\nversion = '{version}'\nedition = '2024'");
    fs::write(dir.path().join("Cargo.toml"), format!("{package}\n[lib]\npath = 'lib.rs'\n[workspace]"))?;
    fs::write(dir.path().join("lib.rs"), code)?;
    Ok(dir)
}

fn document_crate(version: &str, code: &str) -> Result<TempDir> {
    let dir = create_crate(version, code)?;
    let mut cargo = workspace::cargo()?;
    cargo.args(["doc", "--document-private-items"]);
    document(cargo, dir.path(), &dir.path().join("target"), &["fixture".to_owned()])
}
