//! Pauses the backup schedules on a new host, because the original cloud may still use their targets.

use std::{cell::RefCell, collections::BTreeSet};

use anyhow::Result;
use photon_cluster::backups::{CHECKS_PREFIX, KEY, state::State};
use photon_records::unix_ms;
use plasmavmc_records::{layout::INSTANCES, records::InstanceRecord};

use super::records::{delete, edit};
use crate::backup::stores::Stores;

/// Returns the line of the final report, if there are schedules.
pub(super) async fn pause_all(stores: &Stores<'_>) -> Result<Option<String>> {
    let paused = RefCell::new(Vec::new());
    let pause = |_: &str, state: &mut State| {
        state.resume_after_restore(unix_ms());
        for (name, schedule) in &mut state.schedules {
            schedule.paused = true;
            paused.borrow_mut().push(name.clone());
        }
    };
    edit(stores, KEY, pause).await?;
    // Backups may have expired since these lists were saved.
    delete(stores, CHECKS_PREFIX, |_| true).await?;
    let names = paused.into_inner().join(", ");
    Ok((!names.is_empty()).then(|| {
        format!("The backup schedules are paused: {names}. Unless this is a trial, run `photon backup resume --all`.")
    }))
}

/// Warns of the instances' own schedules, which cannot be paused, if they write to targets outside the cloud.
pub(super) async fn instance_warning(stores: &Stores<'_>) -> Result<Option<String>> {
    let schedules =
        stores.scan(INSTANCES, |record| Ok(record.decode::<InstanceRecord>()?.backup_schedule)).await?;
    let mut targets: BTreeSet<_> = schedules.into_values().map(|schedule| schedule.target).collect();
    targets.retain(|target| !["", "local"].contains(&target.as_str()));
    let names = Vec::from_iter(targets).join(", ");
    Ok((!names.is_empty()).then(|| {
        format!(
            "Warning: the schedules of `photon vm backup` keep expiring backups in {names}. In a trial, block \
             this host's access to those targets before you start it."
        )
    }))
}
