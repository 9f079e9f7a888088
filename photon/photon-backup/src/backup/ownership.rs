//! Decides which scheduled backups a cloud may expire, and `photon backup adopt`.
//!
//! A cloud that is restored on a new host has the ID, targets and schedules of the original, which may still
//! run. The writer ID tells their backups apart. It is a record of the control component, so all nodes share
//! it and a restore in place keeps it. A cloud that was never rebuilt has none.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use metadata_store::Entity;
use photon_cluster::cloud::BackupTarget;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    archive, cloud::Cloud, repository::Label, rotation::Rotation, stores::Stores, target, writer_records,
};
use crate::outcome::report;

const WRITER_RECORD: &str = "id";

/// Arguments of `photon backup adopt`.
#[derive(Debug, Args)]
pub(super) struct Adopt {
    /// Target name.
    target: String,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct WriterRecord {
    id: Option<String>,
}

impl Entity for WriterRecord {
    const KIND: &'static str = "BackupWriter";
    const SCHEMA: u32 = 1;
}

/// Names each adopted backup, so that those which the other writer takes later stay its own.
#[derive(Default, Serialize, Deserialize)]
struct AdoptedRecord {
    names: BTreeSet<String>,
}

impl Entity for AdoptedRecord {
    const KIND: &'static str = "AdoptedBackups";
    const SCHEMA: u32 = 1;
}

/// The backups in one target that belong to this cloud.
#[derive(Debug, Clone, Default)]
pub(super) struct Ownership {
    pub(super) cloud: String,
    pub(super) writer: Option<String>,
    pub(super) adopted: BTreeSet<String>,
}

impl Ownership {
    pub(super) async fn read(cloud: &Cloud<'_>, target: &BackupTarget) -> Result<Self> {
        let stores = Box::pin(Stores::locate(&cloud.admin)).await?;
        let adopted: AdoptedRecord = writer_records::read(&stores, &adopted_record(target)).await?;
        Ok(Self {
            cloud: archive::cloud_id(&cloud.admin.layout)?,
            writer: writer_id(&stores).await?,
            adopted: adopted.names,
        })
    }

    pub(super) fn includes(&self, label: &Label) -> bool {
        label.cloud == self.cloud && (label.writer == self.writer || self.adopted.contains(&label.name))
    }
}

fn adopted_record(target: &BackupTarget) -> String {
    format!("adopted/{}", target.name)
}

pub(super) async fn writer_id(stores: &Stores<'_>) -> Result<Option<String>> {
    Ok(writer_records::read::<WriterRecord>(stores, WRITER_RECORD).await?.id)
}

/// Makes a rebuilt cloud a new writer, which owns no backups.
pub(crate) async fn become_new_writer(stores: &Stores<'_>) -> Result<()> {
    writer_records::clear(stores).await?;
    let id = format!("{:08x}", Uuid::new_v4().as_fields().0);
    writer_records::write(stores, WRITER_RECORD, &WriterRecord { id: Some(id) }).await
}

pub(super) async fn adopt(cloud: &Cloud<'_>, Adopt { target: name, yes }: Adopt) -> Result<()> {
    let target = cloud.control.target(&name).await?;
    let ownership = Ownership::read(cloud, &target).await?;
    let names: BTreeSet<_> = if target::has_repository(&target) {
        let snapshots = target::open(&target).await?.snapshots().await?;
        let is_adoptable = |label: &Label| {
            label.cloud == ownership.cloud && label.writer != ownership.writer && label.schedule.is_some()
        };
        let labels = snapshots.into_iter().map(|snapshot| snapshot.label);
        labels.filter(is_adoptable).map(|label| label.name).collect()
    } else {
        Rotation::new(cloud, &target)?.of_other_writers(&ownership).await?.into_iter().collect()
    };
    let new_names: Vec<_> = names.difference(&ownership.adopted).map(String::as_str).collect();
    let count = new_names.len();
    if count == 0 {
        return Ok(report(&format!("{name} has no backups to adopt"))?);
    }
    remark(&new_names.join("\n"));
    let action = "This lets the schedules of this cloud delete these backups when they expire. Do not adopt \
                  them if the cloud that wrote them is still in use.";
    confirm(action, yes, NonInteractive::Refused)?;
    let stores = Box::pin(Stores::locate(&cloud.admin)).await?;
    writer_records::write(&stores, &adopted_record(&target), &AdoptedRecord { names }).await?;
    Ok(report(&format!("adopted {count} of the backups in {name}"))?)
}
