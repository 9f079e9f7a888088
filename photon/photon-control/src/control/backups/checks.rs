//! Stores the findings of each target's checks, and turns them into problems.
//!
//! They have their own records, because a voter of an earlier release drops unknown fields from the [`State`].

use metadata_store::{Entity, Version, encode};
use photon_cluster::{
    backups::{CHECKS_PREFIX, spec, state::State},
    problems::error,
};
use photon_join_proto::cloud::{BackupCheck, BackupTarget, Problem};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Backups, store_status};

#[derive(Serialize, Deserialize)]
struct CheckRecord {
    repository_id: String,
    check: BackupCheck,
}

impl Entity for CheckRecord {
    const KIND: &'static str = "BackupCheck";
    const SCHEMA: u32 = 1;
}

fn key(target: &str) -> String {
    format!("{CHECKS_PREFIX}{target}")
}

impl Backups {
    pub(crate) async fn check(&self, target: &str) -> Result<BackupCheck, Status> {
        Ok(self.read_check(self.read().await?.target(target)?).await?.0)
    }

    pub(crate) async fn put_check(&self, check: BackupCheck) -> Result<(), Status> {
        spec::check(&check)?;
        let state = self.read().await?;
        let target = state.target(&check.target)?;
        let (_, version) = self.read_check(target).await?;
        // The backups that a voter of an earlier release expires would count as missing.
        if version == Version::ABSENT {
            self.upkeep_gate.require("a record of backup checks").await?;
        }
        let record = CheckRecord { repository_id: target.repository_id.clone(), check };
        let value = encode(&record).map_err(store_status)?;
        self.store.compare_and_set(&key(&target.name), version, value).await.map(drop).map_err(store_status)
    }

    pub(super) async fn delete_check(&self, target: &str) -> Result<(), Status> {
        if let Some(record) = self.store.get(&key(target), Version::ABSENT).await.map_err(store_status)? {
            self.store.compare_and_delete(&record.key, record.version).await.map_err(store_status)?;
        }
        Ok(())
    }

    pub(super) async fn check_problems(&self, state: &State) -> Result<Vec<Problem>, Status> {
        let mut problems = Vec::new();
        for (name, target) in &state.targets {
            let (check, _) = self.read_check(target).await?;
            if let Some(example) = check.missing.last() {
                let message = format!(
                    "the target has lost {} of its backups, including {example}",
                    check.missing.len()
                );
                let fix = format!(
                    "put the files back and run `photon backup verify {name}`, or add --forget-missing to accept the loss"
                );
                problems.push(error("backup-missing", name, message, &fix));
            }
            if !check.damage.is_empty() {
                let fix = format!(
                    "run `photon backup verify {name} --repair`, take a backup, delete those that stay damaged, \
                     and verify again"
                );
                problems.push(error("backup-damaged", name, check.damage, &fix));
            }
        }
        Ok(problems)
    }

    /// Ignores the findings in a repository that the target had before.
    async fn read_check(&self, target: &BackupTarget) -> Result<(BackupCheck, Version), Status> {
        let empty = BackupCheck { target: target.name.clone(), ..BackupCheck::default() };
        let Some(record) = self.store.get(&key(&target.name), Version::ABSENT).await.map_err(store_status)?
        else {
            return Ok((empty, Version::ABSENT));
        };
        let CheckRecord { repository_id, check } = record.decode().map_err(store_status)?;
        Ok((if repository_id == target.repository_id { check } else { empty }, record.version))
    }
}
