//! Records in the cloud which backups a target should have, and whether they are intact.
//!
//! The caller has the cloud's run, so no other command changes the backups or the record meanwhile.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use photon_cluster::{
    backups::spec::CHECKED_BACKUPS_MAX,
    cloud::{BackupCheck, BackupTarget, GetBackupTargetRequest},
    validate_backup_name,
};
use tonic::Code;

use super::{
    cloud::Cloud,
    job::shorten,
    ownership::Ownership,
    repository::{Damage, Repository, Snapshot},
    verify,
};

/// The share of a check that reads all data.
pub(super) const ALL_PERCENT: u32 = 100;

/// The findings of one target.
#[derive(Debug, Default)]
pub(super) struct Findings(BackupCheck);

impl Findings {
    pub(super) async fn read(cloud: &Cloud<'_>, target: &str) -> Result<Self> {
        let request = GetBackupTargetRequest { name: target.to_owned() };
        match cloud.control.upkeep(async |mut client| client.get_backup_check(request.clone()).await).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Self::default()),
            response => Ok(Self(response.context("cannot read the target's earlier checks")?)),
        }
    }

    /// Does nothing until all nodes have a release that keeps this record.
    pub(super) async fn write(&self, cloud: &Cloud<'_>) -> Result<()> {
        match cloud.control.upkeep(async |mut client| client.put_backup_check(self.0.clone()).await).await {
            Err(status) if matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => Ok(()),
            response => response.map(drop).context("cannot record the target's check"),
        }
    }

    pub(super) fn missing(&self) -> &[String] {
        &self.0.missing
    }

    pub(super) fn is_damaged(&self) -> bool {
        !self.0.damage.is_empty()
    }

    /// Stops expecting backups that are about to be deleted, or whose loss is accepted.
    pub(super) fn forget(&mut self, names: &[String]) {
        self.0.present.retain(|name| !names.contains(name));
        self.0.missing.retain(|name| !names.contains(name));
    }

    /// Looks for missing backups, and expects this cloud's new ones from now on.
    pub(super) async fn list(
        &mut self,
        cloud: &Cloud<'_>,
        target: &BackupTarget,
        repository: &Repository,
    ) -> Result<()> {
        let snapshots = repository.snapshots().await?;
        let ownership = Ownership::read(cloud, target).await?;
        self.compare(&snapshots, |snapshot| ownership.includes(&snapshot.label));
        Ok(())
    }

    /// Checks the structure of all backups, and reads the next share of their data.
    pub(super) async fn verify_share(&mut self, repository: &Repository, percent: u32) -> Result<()> {
        let damage = verify::check_share(repository, percent, *self.round(percent)).await?;
        self.record_damage(&damage, percent);
        Ok(())
    }

    /// Records a check of all backups that read `percent` of the data.
    ///
    /// Known damage ends only with a check that has read at least the same data. The rounds stand still until
    /// then, so that a schedule repeats the share in which it found the damage.
    pub(super) fn record_damage(&mut self, damage: &[Damage], percent: u32) {
        let covers_known = percent == ALL_PERCENT || [0, percent].contains(&self.0.damage_percent);
        if let Some(Damage { backup, path, reason }) = damage.first() {
            // The paths in a backup contain tenants' object keys, which do not belong in notifications.
            let subject = if backup.is_empty() { path } else { backup };
            self.0.damage = shorten(&format!("a check found damage, first in {subject}: {reason}"));
            self.0.damage_percent = if covers_known { percent } else { ALL_PERCENT };
        } else if covers_known {
            self.0.damage.clear();
            self.0.damage_percent = 0;
            *self.round(percent) += 1;
        }
    }

    fn round(&mut self, percent: u32) -> &mut u64 {
        self.0.rounds.entry(percent.to_string()).or_default()
    }

    fn compare(&mut self, snapshots: &[Snapshot], is_own: impl Fn(&Snapshot) -> bool) {
        let BackupCheck { present, missing, .. } = &mut self.0;
        let listed: BTreeSet<_> = snapshots.iter().map(|snapshot| &snapshot.label.name).collect();
        missing.append(present);
        missing.retain(|name| !listed.contains(name));
        let own = snapshots.iter().filter(|snapshot| is_own(snapshot));
        present.extend(own.map(|snapshot| snapshot.label.name.clone()));
        present.retain(|name| validate_backup_name(name).is_ok());
        for names in [present, missing] {
            names.drain(..names.len().saturating_sub(CHECKED_BACKUPS_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(findings: &mut Findings, names: &[&str]) {
        let snapshot = |name: &&str| {
            let mut snapshot = Snapshot::default();
            snapshot.label.name = (*name).to_owned();
            snapshot
        };
        let snapshots: Vec<_> = names.iter().map(snapshot).collect();
        findings.compare(&snapshots, |snapshot| snapshot.label.name != "foreign");
    }

    #[test]
    fn own_backup_is_missing_until_it_returns() {
        let mut findings = Findings::default();
        list(&mut findings, &["expired", "lost", "foreign"]);
        findings.forget(&["expired".to_owned()]);
        for _ in 0..2 {
            list(&mut findings, &["new"]);
            assert_eq!(findings.missing(), ["lost"]);
        }
        list(&mut findings, &["lost", "new"]);
        assert!(findings.missing().is_empty());
    }

    #[test]
    fn damage_ends_only_when_the_same_data_is_intact() {
        let damage = [Damage { backup: "a".to_owned(), path: "b".to_owned(), reason: "c".to_owned() }];
        for (found_by, passed, remains) in [
            (0, 10, false),
            (10, 10, false),
            (10, 100, false),
            (10, 0, true),
            (10, 20, true),
            (100, 10, true),
        ] {
            let mut findings = Findings::default();
            findings.record_damage(&damage, found_by);
            assert_eq!(*findings.round(found_by), 0);
            findings.record_damage(&[], passed);
            assert_eq!(findings.is_damaged(), remains, "{found_by} {passed}");
            assert_eq!(*findings.round(passed), u64::from(!remains));
        }
    }
}
