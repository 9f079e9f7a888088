//! Other S3 servers, for tests and benchmarks. Debian has no packages of them.

use std::{path::PathBuf, process::Command};

use anyhow::Result;

use crate::{cache, process};

/// Returns a directory with MinIO, `mc` and SeaweedFS in `bin`, installing them from conda-forge on first use.
pub fn install() -> Result<PathBuf> {
    let dir = cache::suite("minio-2025.01.20-mc-2025.08.13-seaweedfs-4.18", |dir| {
        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--prefix", "./env", "--channel", "conda-forge"]);
        command.args([
            "minio-server=2025.01.20.14.49.07",
            "minio-client=2025.08.13.08.35.41",
            "seaweedfs=4.18",
        ]);
        process::output(command.current_dir(dir)).map(drop)
    })?;
    Ok(dir.join("env"))
}
