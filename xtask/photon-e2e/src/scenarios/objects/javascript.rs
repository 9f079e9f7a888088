//! Object storage through the AWS SDK for JavaScript.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::Result;

use super::{Run, S3Fixture, cached_dir, print_note, run_in_dir};
use crate::cloud::Backend;

const VERSION: &str = "3.1184.0";
const PACKAGES: [&str; 3] = ["client-s3", "lib-storage", "s3-request-presigner"];
const CLIENT: &str = include_str!("node.mjs");

/// Covers every kind of upload, listings, presigned URLs, conditional requests and error names.
pub(in crate::scenarios) async fn aws_sdk_for_javascript_operations_work(run: Run) -> Result<()> {
    let packages = cached_dir(&format!("aws-sdk-js-{VERSION}"), |dir| {
        let packages = PACKAGES.map(|package| format!("@aws-sdk/{package}@{VERSION}"));
        let install = ["install", "--ignore-scripts", "--no-audit", "--no-fund"];
        run_in_dir(dir, Command::new("npm").args(install).args(packages)).map(drop)
    })?;
    let fixture = S3Fixture::start(&run.dir, Backend::Embedded).await?;
    fs::write(run.dir.join("node.mjs"), CLIENT)?;
    // Node.js resolves modules relative to the script.
    symlink(packages.join("node_modules"), run.dir.join("node_modules"))?;
    print_note(fixture.run(Path::new("node"), &["node.mjs"])?.trim());
    Ok(())
}
