//! Backups, restores and stops of clouds as `photon up` makes them. Each is a script of what an operator types, in namespaces of its own.

use std::process::Command;

use anyhow::Result;

use super::{
    Run,
    instances::{guest::Files, leftovers::Abandoned},
    networks::site::{keep_namespaces, keep_programs},
    suites::done,
};
use crate::{apart::Apart, cloud::binary, namespace::Namespace};

pub(super) async fn cloud_of_the_second_release_opens_whole(run: Run) -> Result<()> {
    script(run, "released.sh").await
}

pub(super) async fn backup_is_restored_in_place_and_on_a_new_host(run: Run) -> Result<()> {
    Files::make(run.folder.join("guest"))?.disk()?;
    script(run, "restore.sh").await
}

pub(super) async fn survivor_of_three_voters_becomes_a_working_cloud(run: Run) -> Result<()> {
    script(run, "quorum.sh").await
}

async fn script(run: Run, name: &'static str) -> Result<()> {
    let work = move || async move {
        let _processes = Abandoned::new(vec![Namespace::here()?])?;
        keep_programs()?;
        keep_namespaces()?;
        let script = format!("{}/src/scenarios/recovery/{name}", env!("CARGO_MANIFEST_DIR"));
        done(&run.folder, Command::new("bash").arg(script).env("PHOTON", binary("photon")?)).map(drop)
    };
    Apart::start(work).outcome().await
}
