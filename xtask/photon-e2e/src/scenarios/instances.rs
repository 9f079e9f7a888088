//! Scenarios that use virtual machines as a user would.

pub(crate) mod api;
pub(crate) mod clones;
mod ec2;
mod fixture;
pub(crate) mod guest;
mod guide;
mod kills;
pub(crate) mod leaks;
mod lifecycle;
mod moves;
mod process_monitor;
mod recovery;
mod refusals;
pub(crate) mod single_node;
mod testbed;

pub(super) use self::{
    clones::clones_start_quickly_and_share_no_secret,
    ec2::boto3_and_awscli_run_instances,
    guide::instances_guide_runs_verbatim,
    kills::{guests_survive_fifty_plasmavmc_kills, guests_survive_ten_plasmavmc_kills},
    lifecycle::instance_lifecycle_leaks_nothing,
    moves::cold_migration_keeps_volume_data,
    recovery::guests_recover_from_node_loss_and_never_run_twice,
    refusals::invalid_instance_requests_leak_nothing,
};
use super::{Run, print_note};
