//! The protocol between PlasmaVMC and a guest's guard process. Both programs have this file.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Files in the folder of a guest. The first two are locked, one by its guard and one by the guest's own process, and are empty.
pub(crate) const GUARD: &str = "guard";
pub(crate) const GUEST: &str = "guest";
/// How it has ended.
pub(crate) const ENDED: &str = "ended.json";
/// This is there from when its machine's lease does not matter for it any more.
pub(crate) const RELEASED: &str = "released";
/// This is there while it waits to be activated after a migration. Its processors do not run, so it needs no lease.
pub(crate) const INCOMING: &str = "incoming";
/// What it has written to its serial console.
pub(crate) const LOG: &str = "console.log";

/// What a guard is to run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GuardConfig {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    /// The numbers of open files that the guard has for the guest, which knows them by the same ones.
    pub(crate) files: Vec<i32>,
    /// As whom it runs.
    pub(crate) user: u32,
    /// The group that may use the processor's virtualization.
    pub(crate) group: Option<u32>,
    /// Where it is written until when it may run; `None`: until it ends.
    pub(crate) lease: Option<PathBuf>,
}

/// How a guest has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GuestExit {
    /// By itself, or because it was asked to.
    SwitchedOff,
    /// By somebody who has ended its process, or because its machine was switched off.
    Killed,
    /// By its guard, as it may have been started elsewhere.
    Expired,
    /// By an error, and what QEMU has said of that.
    Failed(String),
}
