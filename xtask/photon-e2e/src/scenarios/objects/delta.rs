//! Concurrent Delta Lake writers that coordinate only through conditional S3 writes.

use std::fs;

use anyhow::Result;

use super::{Run, S3Fixture, print_note, venv};
use crate::cloud::Backend;

const DELTA_LAKE: &str = "deltalake==1.7.0";
const WRITERS: &str = include_str!("delta.py");

/// With sixteen writers, every row must appear exactly once.
pub(in crate::scenarios) async fn concurrent_delta_lake_commits_are_not_lost(run: Run) -> Result<()> {
    let python = venv(&[DELTA_LAKE])?.join("bin/python");
    let fixture = S3Fixture::start(&run.dir, Backend::Flaredb).await?;
    fixture.aws(&["s3", "mb", "s3://delta"])?;
    fs::write(run.dir.join("delta.py"), WRITERS)?;
    print_note(fixture.run(&python, &["delta.py"])?.trim());
    Ok(())
}
