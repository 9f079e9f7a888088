//! What real applications need from object storage, on a plain `photon up`.

use std::{fs, os::unix::fs::symlink};

use anyhow::Result;

use super::{CLIENTS, Run, venv};
use crate::{s3::other_stores, scenarios::scripts::script};

pub(in crate::scenarios) async fn applications_work_with_scoped_keys_acls_and_proxies(
    run: Run,
) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.folder.join("venv"))?;
    script(run, "objects/applications/clients.sh").await
}

pub(in crate::scenarios) async fn replication_to_minio_converges_after_kills(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.folder.join("venv"))?;
    symlink(other_stores()?, run.folder.join("stores"))?;
    fs::write(run.folder.join("seed"), run.seed.to_string())?;
    script(run, "objects/applications/replication.sh").await
}
