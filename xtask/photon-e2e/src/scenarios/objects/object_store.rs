//! Runs the S3 integration tests of the `object_store` crate, which are included in its crates.io package.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{Run, S3Fixture, cached_dir, print_note, run_in_dir};
use crate::{cloud::Backend, scenarios::suites::suite_output};

const NAME: &str = "object_store-0.14.2";
const FETCHER: &str = "[package]\nname = \"fetcher\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n\
                       [dependencies]\nobject_store = \"=0.14.2\"\n\n[workspace]\n";
/// The tests' environment variables, in addition to the access key.
const SETTINGS: [&str; 6] = [
    "TEST_INTEGRATION=1",
    "TEST_S3_SIGNATURE_ENFORCEMENT=1",
    "AWS_ALLOW_HTTP=true",
    "AWS_BUCKET=test-bucket",
    "AWS_COPY_IF_NOT_EXISTS=multipart",
    "AWS_SERVER_SIDE_ENCRYPTION=AES256",
];
/// The buckets that the tests require.
const BUCKETS: [&str; 5] = [
    "test-bucket",
    "test-bucket-for-checksum",
    "test-bucket-for-copy-if-not-exists",
    "test-bucket-for-signing",
    "test-bucket-for-spawn",
];
/// The number of tests that must pass: all except one that contacts AWS. The SSE-C test passes as a no-op,
/// because it would write to a bucket that another test expects to be empty.
const TESTS: usize = 23;

pub(in crate::scenarios) async fn object_store_crate_tests_pass(run: Run) -> Result<()> {
    let suite = cached_dir(NAME, |dir| {
        let sources = fetch_sources(&dir.join("fetcher"))?;
        run_in_dir(dir, Command::new("cp").arg("-r").arg(sources).arg("sources")).map(drop)
    })?;
    let tests = build_tests(&suite.join("sources"))?.display().to_string();
    let fixture = S3Fixture::start(&run.dir, Backend::Embedded).await?;
    let create = ["s3api", "create-bucket", "--bucket"];
    for bucket in BUCKETS {
        fixture.aws(&[&create[..], &[bucket]].concat())?;
    }
    fixture.aws(&[&create[..], &["test-object-lock", "--object-lock-enabled-for-bucket"]].concat())?;
    let command: Vec<_> = SETTINGS.into_iter().chain([&*tests, "aws::tests::"]).collect();
    let args = fixture.env_args(Path::new("env"), &command);
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    let output = suite_output(Path::new("env"), &args, &run.dir.join("object_store.log")).await?;
    let passed = output.lines().filter(|line| line.ends_with(" ... ok")).count();
    ensure!(passed == TESTS, "{passed} tests passed: {output}");
    print_note(&format!("{passed} tests passed"));
    Ok(())
}

/// Returns a Cargo command with the workspace's target directory and environment, so that nothing is built
/// twice.
fn cargo() -> Result<Command> {
    let executable = env::current_exe()?;
    let target = executable.ancestors().nth(2).context("this program is not in a target directory")?;
    let mut cargo = Command::new("cargo");
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo.env("CARGO_TARGET_DIR", target).env("SOURCE_DATE_EPOCH", "0");
    Ok(cargo)
}

/// An artifact in Cargo's JSON build output.
#[derive(Deserialize)]
struct Artifact {
    executable: Option<PathBuf>,
}

/// Builds the tests if necessary, and returns the test executable.
fn build_tests(sources: &Path) -> Result<PathBuf> {
    let args = ["test", "--no-run", "--locked", "--lib", "--features", "aws", "--message-format", "json"];
    let json = run_in_dir(sources, cargo()?.args(args).args(["--config", "profile.dev.debug=false"]))?;
    let mut programs =
        json.lines().filter_map(|line| serde_json::from_str::<Artifact>(line).ok()?.executable);
    programs.next().context("cargo has built no tests")
}

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct CargoMetadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
}

/// Downloads the crate and returns its source directory.
fn fetch_sources(dir: &Path) -> Result<PathBuf> {
    fs::create_dir_all(dir.join("src"))?;
    fs::write(dir.join("src/lib.rs"), "")?;
    fs::write(dir.join("Cargo.toml"), FETCHER)?;
    let json = run_in_dir(dir, cargo()?.args(["metadata", "--format-version", "1"]))?;
    let metadata: CargoMetadata = serde_json::from_str(&json)?;
    let package = metadata.packages.into_iter().find(|package| package.name == "object_store");
    let dir = package.and_then(|package| package.manifest_path.parent().map(Path::to_owned));
    dir.context("cargo has not fetched object_store")
}
