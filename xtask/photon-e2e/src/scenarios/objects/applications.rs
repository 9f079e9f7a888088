//! The object storage features that real applications need, tested on a default `photon up`.

use std::{fs, os::unix::fs::symlink};

use anyhow::Result;

use super::{CLIENTS, Run, venv};
use crate::{s3::install_peer_stores, scenarios::scripts::script};

pub(in crate::scenarios) async fn applications_work_with_scoped_keys_acls_and_proxies(
    run: Run,
) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    script(run, "objects/applications/clients.sh").await
}

pub(in crate::scenarios) async fn one_bucket_is_restored_with_every_kind_of_object(run: Run) -> Result<()> {
    backup_case(run, "bucket").await
}

pub(in crate::scenarios) async fn objects_are_restored_after_losing_all_disks(run: Run) -> Result<()> {
    backup_case(run, "host").await
}

pub(in crate::scenarios) async fn newer_objects_are_recovered_after_a_restore(run: Run) -> Result<()> {
    backup_case(run, "newer").await
}

async fn backup_case(run: Run, case: &str) -> Result<()> {
    fs::write(run.dir.join("case"), case)?;
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    script(run, "objects/applications/backup.sh").await
}

pub(in crate::scenarios) async fn replication_to_minio_converges_after_kills(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    symlink(install_peer_stores()?, run.dir.join("stores"))?;
    fs::write(run.dir.join("seed"), run.seed.to_string())?;
    script(run, "objects/applications/replication.sh").await
}

pub(in crate::scenarios) async fn import_keeps_protection_and_replaces_lost_data(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    symlink(install_peer_stores()?, run.dir.join("stores"))?;
    script(run, "objects/applications/imports.sh").await
}

pub(in crate::scenarios) async fn browsers_mc_and_s3cmd_work_after_an_import(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    symlink(install_peer_stores()?, run.dir.join("stores"))?;
    script(run, "objects/applications/after_import.sh").await
}

pub(in crate::scenarios) async fn replication_protects_the_target(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    symlink(install_peer_stores()?, run.dir.join("stores"))?;
    script(run, "objects/applications/replication_safety.sh").await
}

pub(in crate::scenarios) async fn clients_of_minio_work_unchanged(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    script(run, "objects/applications/from_minio.sh").await
}

pub(in crate::scenarios) async fn no_event_is_lost_when_the_receiver_or_the_server_is_killed(
    run: Run,
) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    fs::write(run.dir.join("seed"), run.seed.to_string())?;
    script(run, "objects/applications/events.sh").await
}

pub(in crate::scenarios) async fn webhooks_stay_within_the_network_limits_of_their_project(
    run: Run,
) -> Result<()> {
    script(run, "objects/webhook_limits.sh").await
}

pub(in crate::scenarios) async fn restic_repository_survives_its_append_only_key(run: Run) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    script(run, "objects/applications/append_only.sh").await
}
