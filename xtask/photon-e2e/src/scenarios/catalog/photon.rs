//! Scenarios of the whole cloud.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Flaredb    23 joining::machines_join_by_one_command "root ip dig",
    Gate Embedded   36 nixos::nix_files_evaluate_and_refuse_mistakes "nix git",
    Gate Flaredb     3 refusals::wrong_calls_are_refused_with_one_clear_message "",
    Gate Flaredb     3 refusals::processes_that_cannot_start_say_why "",
    Gate Flaredb     4 released::data_of_the_first_release_opens_whole "dig etcdctl",
    Gate Chainfire   5 released::snapshots_of_the_first_release_are_restored "dig etcdctl",
    Gate Flaredb    12 recovery::cloud_of_the_second_release_opens_whole "root ip curl xz python3 qemu-system-x86_64 qemu-img qemu-io",
    Gate Flaredb    29 up::xtask_up_serves_all_seven_services_and_restarts_each_after_a_crash "root ip curl dig etcdctl qemu-system-x86_64 busybox qemu-img syslinux mcopy",
    Gate Flaredb    50 one_cloud::tutorial_ends_with_a_shop "root ip curl dig jq nft iptables openssl python3 socat ssh dropbear qemu-system-x86_64 busybox qemu-img syslinux mcopy",
    Full Flaredb   500 one_cloud::shop_loses_no_order_when_services_and_a_host_are_killed "root ip curl dig jq nft iptables openssl python3 socat ssh dropbear qemu-system-x86_64 busybox qemu-img syslinux mcopy" exclusive,
    Full Flaredb    60 one_cloud::projects_with_the_same_addresses_stay_apart "root ip jq nft socat",
    Full Flaredb    60 one_cloud::why_agrees_with_packets_of_hosts_balancers_and_the_outside "root ip jq nft socat",
    Full Flaredb    90 one_cloud::guests_share_a_lan_with_other_devices "root ip dig jq nft ping socat keepalived",
    Gate Flaredb    30 day_two::one_node_corrects_its_start_changes_its_address_and_serves_a_laptop "root ip curl dig jq nft socat qemu-system-x86_64 qemu-img",
    Full Flaredb   180 day_two::trial_cloud_grows_to_three_voters_and_outlives_its_first_node "root ip jq nft python3 qemu-system-x86_64 busybox qemu-img syslinux mcopy" exclusive,
    Full Flaredb   900 day_two::second_release_is_upgraded_node_by_node_under_load "root ip curl dig git jq python3 qemu-system-x86_64 busybox qemu-img syslinux mcopy" exclusive,
    Full Flaredb   300 day_two::package_is_installed_rebooted_and_purged_under_systemd "root mmdebstrap systemd-nspawn qemu-system-x86_64 busybox qemu-img syslinux mcopy" exclusive,
    Full Flaredb    90 containers::five_services_in_containers_keep_to_their_namespaces "root ip docker dockerd qemu-img" exclusive,
    Full Flaredb   120 recovery::backup_is_restored_in_place_and_on_a_new_host "root ip curl dig python3 qemu-system-x86_64 busybox qemu-img qemu-io syslinux mcopy",
    Full Flaredb    90 recovery::survivor_of_three_voters_becomes_a_working_cloud "root ip python3",
    Full Flaredb    76 containers::clusters_in_containers_survive_kills_and_an_upgrade "root ip dig docker dockerd" exclusive,
    Full Flaredb    36 installation::unpacked_tarball_is_a_whole_cloud "root ip dig",
    Full Flaredb   600 joining::certificates_of_a_minute_are_renewed_for_ten_minutes_and_after_a_rest "root ip dig" exclusive,
    Full Flaredb    71 joining::first_of_five_machines_is_lost_and_replaced_by_two_commands "root ip dig" timed exclusive,
    Full Flaredb   120 joining::any_of_five_machines_may_die "root ip dig" timed exclusive,
    Full Flaredb   120 joining::certificates_are_renewed_under_load_and_after_a_rest "root ip dig" exclusive,
    Full Flaredb    34 programs::programs_use_the_control_apis_by_http "root ip curl python3 qemu-system-x86_64 qemu-img",
};
