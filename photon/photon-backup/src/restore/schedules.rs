//! Pauses the backup schedules on a new host, because the original cloud may still use their targets.

use std::cell::RefCell;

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

/// Pauses the instances' own schedules that write to targets outside the cloud. Their error makes that a problem.
pub(super) async fn pause_instances(stores: &Stores<'_>) -> Result<Option<String>> {
    let paused = RefCell::new(Vec::new());
    let pause = |_: &str, instance: &mut InstanceRecord| {
        let schedule = instance.backup_schedule.as_mut();
        if let Some(schedule) = schedule.filter(|schedule| !["", "local"].contains(&schedule.target.as_str()))
        {
            schedule.is_paused = true;
            schedule.error = format!(
                "paused by a restore; resume it: photon vm backup schedule {} --target {} --every {}s --keep {}",
                instance.name, schedule.target, schedule.interval_s, schedule.keep
            );
            paused.borrow_mut().push(instance.name.clone());
        }
    };
    edit(stores, INSTANCES, pause).await?;
    let names = paused.into_inner().join(", ");
    Ok((!names.is_empty()).then(|| {
        format!("The backups of these instances are paused: {names}. Unless this is a trial, repeat their `photon vm backup schedule`.")
    }))
}
