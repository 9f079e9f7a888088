//! `object_store`, by which programs in Rust use object storage. The tests that its authors have for S3 are a part of the package
//! that crates.io has.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{Bench, Run, done, kept, say};
use crate::{cloud::Backend, scenarios::suites::printed};

const NAME: &str = "object_store-0.14.2";
const FETCHER: &str = "[package]\nname = \"fetcher\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n\
                       [dependencies]\nobject_store = \"=0.14.2\"\n\n[workspace]\n";
/// What the tests are told beside the key.
const SETTINGS: [&str; 6] = [
    "TEST_INTEGRATION=1",
    "TEST_S3_SIGNATURE_ENFORCEMENT=1",
    "AWS_ALLOW_HTTP=true",
    "AWS_BUCKET=test-bucket",
    "AWS_COPY_IF_NOT_EXISTS=multipart",
    "AWS_SERVER_SIDE_ENCRYPTION=AES256",
];
/// What they expect to be there.
const BUCKETS: [&str; 5] = [
    "test-bucket",
    "test-bucket-for-checksum",
    "test-bucket-for-copy-if-not-exists",
    "test-bucket-for-signing",
    "test-bucket-for-spawn",
];
/// All but one that asks AWS itself. The one for SSE-C passes without doing anything: it would write into a bucket that another one
/// wants to find empty.
const TESTS: usize = 23;

/// Everything that it does with S3, as its authors test it.
pub(in crate::scenarios) async fn tests_of_object_store_pass(run: Run) -> Result<()> {
    let suite = kept(NAME, |folder| {
        let sources = fetched(&folder.join("fetcher"))?;
        done(folder, Command::new("cp").arg("-r").arg(sources).arg("sources")).map(drop)
    })?;
    let tests = built(&suite.join("sources"))?.display().to_string();
    let bench = Bench::start(&run.folder, Backend::Embedded).await?;
    let create = ["s3api", "create-bucket", "--bucket"];
    for bucket in BUCKETS {
        bench.aws(&[&create[..], &[bucket]].concat())?;
    }
    bench.aws(&[&create[..], &["test-object-lock", "--object-lock-enabled-for-bucket"]].concat())?;
    let chosen: Vec<_> = SETTINGS.into_iter().chain([&*tests, "aws::tests::"]).collect();
    let words = bench.words(Path::new("env"), &chosen);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let printed = printed(Path::new("env"), &words, &run.folder.join("object_store.log")).await?;
    let passed = printed.lines().filter(|line| line.ends_with(" ... ok")).count();
    ensure!(passed == TESTS, "{passed} tests passed: {printed}");
    say(&format!("{passed} tests passed"));
    Ok(())
}

/// Cargo with the target folder and the variables that all our builds have, so that nothing is built twice.
fn cargo() -> Result<Command> {
    let own = env::current_exe()?;
    let target = own.ancestors().nth(2).context("this program is in no target folder")?;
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

/// What cargo tells of something that it has built.
#[derive(Deserialize)]
struct Built {
    executable: Option<PathBuf>,
}

/// Builds the tests, unless they are there already; returns their program.
fn built(sources: &Path) -> Result<PathBuf> {
    let words = ["test", "--no-run", "--locked", "--lib", "--features", "aws", "--message-format", "json"];
    let told = done(sources, cargo()?.args(words).args(["--config", "profile.dev.debug=false"]))?;
    let mut programs = told.lines().filter_map(|line| serde_json::from_str::<Built>(line).ok()?.executable);
    programs.next().context("cargo has built no tests")
}

/// What cargo tells of packages.
#[derive(Deserialize)]
struct CargoMetadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
}

/// Where cargo has put the package's sources.
fn fetched(folder: &Path) -> Result<PathBuf> {
    fs::create_dir_all(folder.join("src"))?;
    fs::write(folder.join("src/lib.rs"), "")?;
    fs::write(folder.join("Cargo.toml"), FETCHER)?;
    let told = done(folder, cargo()?.args(["metadata", "--format-version", "1"]))?;
    let told: CargoMetadata = serde_json::from_str(&told)?;
    let found = told.packages.into_iter().find(|package| package.name == "object_store");
    let folder = found.and_then(|package| package.manifest_path.parent().map(Path::to_owned));
    folder.context("cargo has not fetched object_store")
}
