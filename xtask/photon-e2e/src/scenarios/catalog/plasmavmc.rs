//! Scenarios of PlasmaVMC.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Flaredb    41 instances::instance_lifecycle_leaks_nothing "root ip curl qemu-system-x86_64 busybox qemu-img syslinux mcopy mmdebstrap" debian_13_qemu,
    Gate Flaredb     7 instances::invalid_instance_requests_leak_nothing "root ip qemu-system-x86_64 busybox qemu-img",
    Gate Flaredb   137 instances::guests_recover_from_node_loss_and_never_run_twice "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Gate Flaredb    40 systems::backups_restore_here_and_in_a_new_cloud "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy curl socat",
    Gate Flaredb     8 isolation::system_project_owns_images_and_backups "root ip curl jq python3 qemu-system-x86_64 qemu-img",
    Full Flaredb    60 isolation::system_project_follows_the_image_settings "root ip curl jq nft socat qemu-system-x86_64 qemu-img",
    Full Flaredb   240 systems::backups_read_only_changes_while_the_bitmap_is_trusted "root ip jq nft curl python3 qemu-system-x86_64 qemu-img busybox syslinux mcopy",
    Full Flaredb   170 systems::fencing_time_outlasts_a_short_partition "root ip jq nft curl qemu-system-x86_64 qemu-img" exclusive,
    Full Flaredb   300 systems::guest_migrates_ten_times_and_survives_failed_moves "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy socat" exclusive,
    Full Flaredb    90 systems::guest_installs_itself_from_an_iso_and_shows_its_screen "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy xorriso gvnccapture /usr/lib/ISOLINUX",
    Full Flaredb   120 systems::networks_attach_to_and_detach_from_instances "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy socat",
    Full Flaredb   120 systems::guest_sees_windows_hardware_and_io_limits "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy xorriso" exclusive,
    Full Flaredb    90 systems::states_are_accurate_after_panics_full_disks_and_held_volumes "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy",
    Full Flaredb   180 systems::storage_pools_keep_disks_when_unmounted_full_or_hung "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy bindfs",
    Gate Flaredb    10 systems::ova_and_vma_import_and_boot "root ip jq nft python3 qemu-system-x86_64 qemu-img zstd",
    Full Flaredb   180 systems::imports_cross_nodes_in_bounded_memory_and_leave_nothing "root ip jq nft python3 qemu-system-x86_64 qemu-img busybox syslinux mcopy zstd swtpm /usr/share/OVMF",
    Full Flaredb   120 systems::opentofu_applies_plans_and_destroys_the_example "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy ssh",
    Full Flaredb   900 systems::debian_boots_by_bios_and_uefi_and_as_a_clone "root ip jq nft qemu-system-x86_64 qemu-img ssh mcopy mmdebstrap sfdisk mkfs.ext4 swtpm /usr/share/OVMF" exclusive,
    Full Flaredb   900 kvm_host::package_runs_guests_under_kvm_on_debian_13 "root ip jq nft socat qemu-system-x86_64 qemu-img busybox syslinux mcopy mmdebstrap mkfs.ext4" exclusive,
    Full Flaredb   200 replicas::failed_replica_delays_writes_briefly_and_catches_up "root ip jq nft python3 qemu-system-x86_64 qemu-img" timed exclusive,
    Full Flaredb   200 replicas::replica_is_copied_in_full_only_without_a_trusted_bitmap "root ip jq nft python3 qemu-system-x86_64 qemu-img qemu-io" exclusive,
    Full Flaredb    46 instances::cold_migration_keeps_volume_data "root ip qemu-system-x86_64 busybox qemu-img",
    Full Flaredb   120 instances::instances_guide_runs_verbatim "root ip qemu-system-x86_64 busybox qemu-img syslinux mcopy ping",
    Full Flaredb   120 instances::clones_start_quickly_and_share_no_secret "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Full Flaredb   120 instances::boto3_and_awscli_run_instances "root ip python3 qemu-system-x86_64 busybox qemu-img syslinux mcopy",
    Full Flaredb   120 instances::guests_survive_ten_plasmavmc_kills "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Full Flaredb   900 instances::guests_survive_fifty_plasmavmc_kills "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
};
