//! Guest operating systems on PlasmaVMC: installation, migration, backup, and management with OpenTofu.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use super::{
    Run,
    instances::guest::GuestFiles,
    one_cloud::build_image,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

const OPENTOFU: &str =
    "create --yes --quiet --prefix ./env --channel conda-forge opentofu=1.11.5 terraform-provider-aws=6.46.0";

async fn with_small_guest(run: Run, path: &'static str) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, path).await
}

pub(super) async fn backups_restore_here_and_in_a_new_cloud(run: Run) -> Result<()> {
    with_small_guest(run, "systems/backups.sh").await
}

pub(super) async fn backups_read_only_changes_while_the_bitmap_is_trusted(run: Run) -> Result<()> {
    with_small_guest(run, "systems/incremental_backups.sh").await
}

pub(super) async fn cloud_backups_restore_one_instance_with_its_identity(run: Run) -> Result<()> {
    with_small_guest(run, "systems/cloud_backups.sh").await
}

pub(super) async fn lost_disks_come_back_in_place_and_on_a_new_host(run: Run) -> Result<()> {
    with_small_guest(run, "systems/lost_disks.sh").await
}

pub(super) async fn fencing_time_outlasts_a_short_partition(run: Run) -> Result<()> {
    script(run, "systems/fencing.sh").await
}

pub(super) async fn one_command_launches_a_confined_guest_from_the_catalog(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "systems/catalog.sh").await
}

pub(super) async fn replicas_follow_drains_and_groups_and_instances_fail_over(run: Run) -> Result<()> {
    script(run, "systems/standby.sh").await
}

pub(super) async fn guests_clone_return_memory_and_restart_in_order(run: Run) -> Result<()> {
    with_small_guest(run, "systems/everyday.sh").await
}

pub(super) async fn full_node_stops_instances_and_deletes_their_data(run: Run) -> Result<()> {
    script(run, "systems/full_node.sh").await
}

pub(super) async fn restore_is_applied_before_a_later_move(run: Run) -> Result<()> {
    script(run, "systems/restore_then_move.sh").await
}

pub(super) async fn hung_qemu_is_reported_stopped_and_recovered(run: Run) -> Result<()> {
    script(run, "systems/hung_qemu.sh").await
}

pub(super) async fn guest_migrates_ten_times_and_survives_failed_moves(run: Run) -> Result<()> {
    with_small_guest(run, "systems/moves.sh").await
}

pub(super) async fn guest_installs_itself_from_an_iso_and_shows_its_screen(run: Run) -> Result<()> {
    with_small_guest(run, "systems/iso.sh").await
}

pub(super) async fn networks_attach_to_and_detach_from_instances(run: Run) -> Result<()> {
    with_small_guest(run, "systems/interfaces.sh").await
}

pub(super) async fn guest_sees_windows_hardware_and_io_limits(run: Run) -> Result<()> {
    with_small_guest(run, "systems/windows_and_limits.sh").await
}

pub(super) async fn states_are_accurate_after_panics_full_disks_and_held_volumes(run: Run) -> Result<()> {
    with_small_guest(run, "systems/states.sh").await
}

pub(super) async fn storage_pools_keep_disks_when_unmounted_full_or_hung(run: Run) -> Result<()> {
    with_small_guest(run, "systems/pools.sh").await
}

pub(super) async fn opentofu_applies_plans_and_destroys_the_example(run: Run) -> Result<()> {
    let tools = cached_dir("opentofu-1.11.5-aws-6.46.0", |dir| {
        run_in_dir(dir, Command::new("micromamba").args(OPENTOFU.split(' '))).map(drop)
    })?;
    symlink(tools.join("env"), run.dir.join("opentofu"))?;
    with_small_guest(run, "systems/opentofu.sh").await
}

async fn with_debian(run: Run, path: &'static str) -> Result<()> {
    let build_script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/scenarios/systems/make_debian.sh");
    let debian = cached_dir("debian-trixie-guest", |dir| {
        run_in_dir(dir, Command::new("bash").arg(build_script)).map(drop)
    })?;
    symlink(debian.join("debian.qcow2"), run.dir.join("debian.qcow2"))?;
    script(run, path).await
}

pub(super) async fn debian_boots_by_bios_and_uefi_and_as_a_clone(run: Run) -> Result<()> {
    with_debian(run, "systems/debian.sh").await
}

pub(super) async fn debian_keeps_its_password_and_data_when_restored_or_copied(run: Run) -> Result<()> {
    with_debian(run, "systems/debian_restores.sh").await
}

pub(super) async fn ova_and_vma_import_and_boot(run: Run) -> Result<()> {
    script(run, "systems/import.sh").await
}

pub(super) async fn imports_cross_nodes_in_bounded_memory_and_leave_nothing(run: Run) -> Result<()> {
    with_small_guest(run, "systems/import_cluster.sh").await
}
