//! The catalog: every scenario, by service.
//!
//! A row has the tier, the metadata backend, the usual seconds, the function, its needs, and the flags `timed` and `exclusive`;
//! [`Scenario`] explains them. A scenario is exclusive if it fills the machine, or if a neighbour could starve it into a failover.

use xtask::selection::{Service, Tier};

use super::Scenario;
use crate::cloud::Backend;

macro_rules! scenarios {
    ($($tier:ident $backend:ident $usual_s:literal $module:ident :: $name:ident $needs:literal $($flag:ident)*,)+) => {
        &[$(Scenario {
            name: stringify!($name),
            tier: Tier::$tier,
            backend: Backend::$backend,
            usual_s: $usual_s,
            needs: $needs,
            is_timed: false,
            is_exclusive: false,
            start: |run| Box::pin(super::$module::$name(run)),
        }$(.$flag())*),+]
    };
}

/// Every scenario with its service.
pub(crate) fn all() -> impl Iterator<Item = (Service, &'static Scenario)> {
    let tables = [
        (Service::Flaredb, FLAREDB),
        (Service::Chainfire, CHAINFIRE),
        (Service::MetadataStore, METADATA_STORE),
        (Service::Flashdns, FLASHDNS),
        (Service::Lightningstor, LIGHTNINGSTOR),
        (Service::Fiberlb, FIBERLB),
        (Service::Prismnet, PRISMNET),
        (Service::Plasmavmc, PLASMAVMC),
        (Service::Photon, PHOTON),
    ];
    tables.into_iter().flat_map(|(service, table)| table.iter().map(move |scenario| (service, scenario)))
}

const FLAREDB: &[Scenario] = scenarios! {
    Gate Flaredb    18 guide::guide_works_as_it_is_typed "",
    Gate Flaredb    26 kills::acknowledged_writes_survive_kills_of_the_leader_and_of_all_nodes "" timed,
    Gate Flaredb    12 replaced_disks::flaredb_loses_nothing_when_disks_are_replaced "",
    Gate Flaredb     3 syscalls::no_write_is_acknowledged_before_a_quorum_has_synced_it "root strace",
    Full Flaredb   600 dead_voter::leader_stays_level_for_ten_minutes_beside_a_dead_voter "" exclusive,
    Full Flaredb   600 dead_voter::leader_stays_level_for_ten_minutes_with_few_files_beside_a_dead_voter "" exclusive,
    Full Flaredb   120 dead_voter::leader_stays_level_for_a_minute_with_few_files_beside_a_dead_voter "" exclusive,
    Full Flaredb   600 elections::nobody_is_elected_without_a_cause_in_ten_minutes "" exclusive,
    Full Flaredb   120 elections::nobody_is_elected_without_a_cause_in_half_a_minute "" exclusive,
    Full Flaredb   900 faults::dead_node_with_2_gib_is_replaced_under_load "root ip nft curl" exclusive,
    Full Flaredb   262 faults::flaredb_keeps_its_promises_under_faults "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Flaredb    12 faults::dead_node_is_replaced_under_load "root ip nft curl" exclusive,
    Full Flaredb   600 faults::flaredb_holds_what_services_wrote_under_every_fault "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Flaredb    30 leaders::no_write_is_lost_when_the_leader_is_killed_twenty_times_under_64_writers "" timed exclusive,
    Full Flaredb   120 overload::ten_times_the_clients_are_refused_or_served_for_a_minute "" timed exclusive,
    Full Flaredb   900 replaced_disks::flaredb_loses_nothing_when_a_hundred_disks_are_replaced "",
    Full Flaredb   600 replaced_disks::node_outlives_twenty_kills_while_it_installs_a_snapshot "",
    Full Flaredb     8 replaced_disks::node_outlives_kills_while_it_installs_a_snapshot "",
    Full Flaredb   900 scale::scan_of_two_million_keys_is_of_one_revision_and_takes_little_memory "" exclusive,
    Full Flaredb   900 scale::ten_gib_are_held_with_2_gib_of_memory_and_served_ten_seconds_after_a_kill "" timed exclusive,
    Full Flaredb    30 scale::scan_beside_a_writer_is_of_one_revision_and_takes_little_memory "" exclusive,
    Full Flaredb    30 scale::killed_node_serves_what_it_held_within_ten_seconds "" timed exclusive,
    Full Flaredb    30 syscalls::one_sync_serves_many_writers "root strace" timed exclusive,
};

const CHAINFIRE: &[Scenario] = scenarios! {
    Gate Chainfire  33 etcdctl::etcdctl_drives_chainfire "etcd etcdctl",
    Gate Chainfire  19 faults::no_write_is_lost_when_chainfires_leader_is_killed_three_times "root ip nft curl" timed,
    Gate Chainfire   5 gateway::curl_gets_from_chainfire_what_it_gets_from_etcd "curl etcd",
    Gate Chainfire   1 registry::process_is_registered_while_it_takes_calls "etcd",
    Full Chainfire 600 elections::chainfire_elects_nobody_without_a_cause_in_ten_minutes "" exclusive,
    Full Chainfire  13 etcdctl::etcdctl_drives_etcd "etcd etcdctl",
    Full Chainfire 120 faults::leases_survive_a_stopped_leader_and_clocks_an_hour_off "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Chainfire  30 faults::no_write_is_lost_when_chainfires_leader_is_killed_twenty_times "root ip nft curl" timed exclusive,
    Full Chainfire 600 faults::chainfire_holds_what_services_wrote_under_every_fault "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Chainfire 600 leases::sessions_of_a_thousand_holders_end_in_time_for_six_minutes "" timed exclusive,
    Full Chainfire  30 leases::leases_end_in_time_on_slow_disks "root strace" timed exclusive,
    Full Chainfire   3 leases::watch_with_a_password_goes_on_when_etcd_has_forgotten_the_token "etcd",
    Full Chainfire  22 leases::thousand_leases_end_in_time_and_none_that_is_kept_alive "" timed exclusive,
    Full Chainfire  30 leases::leases_are_kept_through_a_follower_whose_leader_is_stopped "" exclusive,
    Full Chainfire  30 patroni::patroni_fails_over_on_chainfire "curl python3 /usr/lib/postgresql psql",
    Full Chainfire   8 registry::instances_are_found_for_as_long_as_they_may_be_called "etcd",
    Full Chainfire 900 replaced_disks::chainfire_loses_nothing_when_a_hundred_disks_are_replaced "",
    Full Chainfire  10 replaced_disks::chainfire_loses_nothing_when_disks_are_replaced "",
    Full Chainfire 900 suites::suites_of_others_pass_on_etcd "root ip etcd etcdctl python3 protoc",
    Full Chainfire 900 suites::suites_of_others_pass_on_chainfire "root ip etcdctl python3 protoc",
};

const METADATA_STORE: &[Scenario] = scenarios! {
    Gate Embedded    2 conformance::embedded_backend_passes_the_conformance_suite "",
    Gate Flaredb    59 conformance::flaredb_with_three_nodes_passes_the_conformance_suite "",
    Gate Chainfire  40 conformance::chainfire_backend_with_three_chainfires_passes_the_conformance_suite "",
    Gate Embedded   18 faults::services_keep_their_records_themselves "root ip nft strace curl qemu-system-x86_64 qemu-img",
    Gate Flaredb    13 migration::plans_write_nothing_and_moves_refuse_what_is_in_their_way "etcdctl",
    Gate Flaredb    16 migration::flashdns_answers_and_is_edited_while_its_zones_move "dig dnsperf" timed,
    Gate Flaredb    37 migration::objects_move_from_chainfire_to_flaredb_while_they_are_written "",
    Gate Flaredb     3 prefixes::each_service_owns_its_namespace_and_nothing_else "",
    Gate Embedded    1 prefixes::each_service_owns_its_prefix_in_the_embedded_backend "",
    Gate Chainfire   3 prefixes::each_service_owns_its_prefix_in_chainfire "",
    Gate Flaredb     8 restores::service_follows_its_records_through_restores_of_an_older_backup "dig",
    Full Flaredb    30 conformance::flaredb_with_one_node_passes_the_conformance_suite "",
    Full Chainfire  30 conformance::chainfire_backend_with_one_etcd_passes_the_conformance_suite "etcd",
    Full Chainfire  30 conformance::chainfire_backend_with_three_etcds_passes_the_conformance_suite "etcd",
    Full Embedded  600 faults::embedded_stores_hold_what_services_wrote_under_every_fault "root ip nft strace curl qemu-system-x86_64 qemu-img" exclusive,
    Full Flaredb   600 migration::hundred_thousand_records_move_beside_a_mirror_of_etcdctls "etcd etcdctl" exclusive,
    Full Flaredb    16 migration::paused_move_goes_on_although_chainfire_has_compacted "",
    Full Flaredb    13 migration::records_move_from_etcd_and_back "etcd",
    Full Flaredb     7 migration::records_go_back_although_the_way_was_ended_meanwhile "",
    Full Flaredb    10 migration::closed_move_ends_or_is_taken_back_whatever_chainfire_has_forgotten "",
    Full Flaredb     8 migration::move_that_fails_when_chainfire_is_closed_lets_the_service_go_on "",
    Full Chainfire   6 migration::load_balancers_move_from_chainfire_to_flaredb_under_load "curl",
    Full Flaredb    58 migration::records_move_while_their_service_writes "",
    Full Flaredb    27 migration::migrator_is_killed_at_every_step_and_another_one_goes_on "",
    Full Chainfire  12 migration::networks_move_from_chainfire_to_flaredb_under_load "root ip",
    Full Chainfire  41 migration::instances_move_from_chainfire_to_flaredb_under_load "root ip qemu-img qemu-system-x86_64",
    Full Chainfire 600 migration::records_move_and_go_back_whatever_breaks "root ip nft",
    Full Chainfire   9 restores::service_follows_its_records_through_restores_of_chainfire "dig etcdctl",
};

const FLASHDNS: &[Scenario] = scenarios! {
    Gate Embedded    8 differential::answers_agree_with_nsd_and_knot_where_those_agree "nsd knotd",
    Gate Embedded    1 prefixes::flashdns_serves_from_the_embedded_backend "dig",
    Gate Chainfire   3 prefixes::flashdns_serves_from_the_chainfire_backend "dig etcd",
    Gate Flaredb     2 prefixes::flashdns_serves_from_the_flaredb_backend "dig",
    Gate Embedded    2 typed::records_are_published_as_they_are_typed "dig",
    Gate Embedded    5 zone_files::zone_files_are_read_as_bind_reads_them "dig named-compilezone",
    Full Flaredb    32 edits::every_change_is_answered_within_100_ms_of_the_command "dig" timed,
    Full Embedded    2 typed::import_outlasts_the_time_out "dig",
};

const LIGHTNINGSTOR: &[Scenario] = scenarios! {
    Gate Flaredb    16 objects::boto3_does_its_daily_work_over_flaredb "python3",
    Gate Embedded    2 objects::bucket_policies_decide_who_gets_in "python3",
    Gate Flaredb     9 objects::projects_know_nothing_of_each_other "",
    Gate Embedded    3 objects::what_cannot_be_done_is_refused_and_leaves_nothing "root ip",
    Gate Flaredb    23 objects::acknowledged_objects_survive_kills "python3",
    Full Flaredb   600 objects::acknowledged_objects_survive_twenty_kills "python3",
    Full Flaredb   120 objects::requests_stay_quick_when_two_of_eight_machines_die "python3" timed,
    Full Flaredb   900 objects::bucket_of_a_million_keys_is_listed_in_milliseconds "" timed,
    Full Flaredb   600 objects::uploads_and_downloads_of_256_mib_take_little_memory "",
    Full Embedded  900 objects::room_of_ten_times_2_gib_comes_back "",
    Full Embedded   11 objects::boto3_does_its_daily_work "python3",
    Full Embedded    2 objects::buckets_are_hosts_under_a_domain "python3",
    Full Embedded   33 objects::tools_for_s3_get_back_what_they_store "root python3 rclone restic s3cmd s3fs",
    Full Embedded    2 objects::aws_sdk_for_javascript_does_its_daily_work "python3 npm",
    Full Embedded    2 objects::forms_of_web_pages_upload_as_their_policies_say "python3",
    Full Flaredb    16 objects::no_commit_to_a_table_of_delta_lake_is_lost "python3",
    Full Flaredb    12 objects::of_64_writers_of_one_key_one_wins "",
    Full Flaredb     4 objects::two_processes_use_up_one_quota_and_no_more "",
    Full Embedded   33 objects::buckets_are_imported_and_go_on_after_an_interruption "python3",
    Full Flaredb    61 objects::two_of_eight_machines_die_for_good "python3" timed,
    Full Embedded  900 objects::tests_of_object_store_pass "python3",
    Full Flaredb   120 objects::of_64_writers_of_one_key_one_wins_a_thousand_times "",
    Full Flaredb   600 objects::bucket_of_a_hundred_thousand_keys_is_listed "",
    Full Flaredb   120 objects::many_uploads_and_downloads_take_little_memory "",
    Full Embedded  120 objects::silent_client_is_given_up_after_a_minute "root ip",
    Full Embedded  120 objects::room_of_what_was_replaced_comes_back "",
    Full Embedded  600 power_cuts::acknowledged_objects_survive_power_cuts "qemu-system-x86_64 busybox e2fsck" exclusive,
    Full Embedded  600 signatures::hundred_thousand_requests_that_botocore_signs_are_accepted "python3",
    Full Embedded    5 signatures::requests_that_botocore_signs_are_accepted "python3",
};

const FIBERLB: &[Scenario] = scenarios! {
    Gate Flaredb     5 balancing::member_that_dies_gets_no_requests_until_it_is_back_over_flaredb "curl",
    Gate Flaredb    11 balancing::load_is_balanced_while_the_database_and_the_api_restart "curl",
    Gate Flaredb     7 balancing::load_balancers_belong_to_their_project "curl",
    Gate Embedded   12 balancing::hosts_have_certificates_that_change_under_their_clients "curl openssl",
    Gate Embedded    4 balancing::clients_and_servers_speak_http2_and_grpc "curl openssl" timed,
    Gate Flaredb     6 balancing::no_client_notices_that_the_program_is_replaced "curl",
    Full Embedded  600 balancing::large_and_compressed_messages_of_autobahn_end_the_same "curl python3",
    Full Embedded    4 balancing::member_that_dies_gets_no_requests_until_it_is_back "curl",
    Full Embedded   14 balancing::no_request_fails_while_members_change_200_times "curl",
    Full Embedded    6 balancing::wrong_load_balancers_are_refused_and_change_nothing "curl",
    Full Embedded    7 balancing::certificate_comes_from_a_ca_and_is_renewed_under_its_clients "root ip curl caddy openssl",
    Full Embedded   11 balancing::requests_go_by_rules_and_clients_back_to_their_server "curl",
    Full Embedded    6 balancing::streams_and_datagrams_pass_as_they_are "curl dig",
    Full Embedded    3 balancing::no_client_notices_that_the_program_is_replaced_with_its_records "curl",
    Full Embedded   42 balancing::guide_to_load_balancers_works_as_it_is_typed "root ip curl dig python3 openssl",
    Full Embedded    8 balancing::members_get_nothing_that_two_servers_read_differently "curl python3 haproxy nginx",
    Full Embedded   39 balancing::octavias_cookbook_works_as_it_is_typed "curl python3 openssl",
    Full Embedded    5 balancing::flows_stay_with_their_members_when_another_one_is_removed "curl",
    Full Flaredb    19 balancing::routers_spread_clients_over_machines "root ip curl bird" timed,
    Full Flaredb    13 balancing::address_of_a_dead_machine_is_served_within_a_second "root ip nft curl" timed exclusive,
    Full Flaredb    11 balancing::kernel_balances_packets_without_the_process "root ip curl" timed exclusive,
    Full Flaredb   900 balancing::tests_of_octavia_pass "root ip curl python3 openssl",
    Full Flaredb   120 balancing::no_client_notices_a_thousand_changes_in_a_minute "curl openssl wrk" timed exclusive,
    Full Flaredb   120 balancing::no_client_notices_a_minute_without_the_database_and_new_processes "curl openssl wrk" exclusive,
    Full Embedded  600 balancing::cases_of_autobahn_end_the_same_through_a_load_balancer "curl python3",
    Full Embedded   30 balancing::slow_clients_take_little_memory_and_nothing_from_others "root ip curl slowhttptest" exclusive,
    Full Embedded   30 balancing::idle_connections_take_16_kib_each "curl",
    Full Embedded   30 balancing::idle_connections_of_http2_take_24_kib_each "curl",
    Full Embedded   30 balancing::members_that_fail_are_found_in_time_and_no_request_is_lost "curl" timed exclusive,
    Full Flaredb   120 balancing::ten_thousand_members_are_in_force_within_a_second "curl" timed exclusive,
};

const PRISMNET: &[Scenario] = scenarios! {
    Gate Flaredb     3 networks::networks_belong_to_their_project "curl",
    Gate Flaredb    11 networks::two_tenants_with_the_same_addresses_never_meet "root ip",
    Gate Flaredb     5 networks::frames_of_a_hostile_guest_are_stopped "root ip ping",
    Gate Flaredb    13 networks::groups_let_in_what_they_allow_and_cut_what_they_do_not_allow_any_more "root ip" timed,
    Gate Flaredb    11 networks::routers_connect_networks_and_floating_ips_reach_guests "root ip ping" timed,
    Gate Flaredb    24 networks::packets_go_on_whatever_happens_to_the_process "root ip bpftool" timed,
    Full Flaredb     8 networks::addresses_are_given_out_once "",
    Full Embedded   35 networks::openstack_networks_work_as_they_are_typed "python3",
    Full Embedded    3 networks::guide_to_networks_works_as_it_is_typed "root ip dig ping",
    Full Flaredb    10 networks::guests_get_their_addresses "root ip curl dig busybox dhclient dhcpcd rdisc6 networkctl dbus-daemon",
    Full Flaredb    16 networks::why_is_right_about_random_pairs "root ip ping",
    Full Flaredb    19 networks::each_flow_has_its_record_at_both_ends "root ip",
    Full Flaredb     8 networks::three_data_planes_agree "root ip nft",
    Full Flaredb    22 networks::guest_boots_with_its_address_name_and_metadata "root ip qemu-system-x86_64 busybox ping",
    Full Flaredb   900 networks::tests_of_neutron_pass "python3",
    Full Flaredb   120 networks::thousand_connections_end_when_their_rule_is_withdrawn "root ip" timed,
    Full Flaredb   900 networks::packets_go_on_through_fifty_kills_and_five_minutes_without_a_database "root ip bpftool" timed,
    Full Flaredb   120 networks::why_is_right_about_five_hundred_random_pairs "root ip ping",
    Full Flaredb   120 networks::three_data_planes_agree_about_a_thousand_packets "root ip nft",
    Full Embedded   30 networks::packets_go_on_where_the_kernel_has_no_links_for_programs "root ip qemu-system-x86_64 busybox",
};

const PLASMAVMC: &[Scenario] = scenarios! {
    Gate Flaredb    41 instances::instance_lives_from_image_to_deletion "root ip curl qemu-system-x86_64 busybox qemu-img syslinux mcopy",
    Gate Flaredb     7 instances::what_cannot_be_is_refused_and_leaves_nothing "root ip qemu-system-x86_64 busybox qemu-img",
    Gate Flaredb   137 instances::lost_machines_guests_run_elsewhere_and_never_twice "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Gate Flaredb    40 systems::backups_restore_here_and_in_a_new_cloud "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy curl socat",
    Full Flaredb   300 systems::guest_migrates_ten_times_and_outlives_failed_moves "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy socat" exclusive,
    Full Flaredb    90 systems::guest_installs_itself_from_an_iso_and_shows_its_screen "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy xorriso gvnccapture /usr/lib/ISOLINUX",
    Full Flaredb    90 systems::states_are_true_after_panics_full_disks_and_held_volumes "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy",
    Full Flaredb   120 systems::opentofu_applies_plans_and_destroys_the_example "root ip jq nft qemu-system-x86_64 qemu-img busybox syslinux mcopy ssh",
    Full Flaredb   900 systems::debian_boots_by_bios_and_uefi_and_as_a_clone "root ip jq nft qemu-system-x86_64 qemu-img ssh mcopy mmdebstrap sfdisk mkfs.ext4 swtpm /usr/share/OVMF" exclusive,
    Full Flaredb    46 instances::guests_move_and_remember "root ip qemu-system-x86_64 busybox qemu-img",
    Full Flaredb   120 instances::guide_to_instances_works_as_it_is_typed "root ip qemu-system-x86_64 busybox qemu-img syslinux mcopy ping",
    Full Flaredb   120 instances::clones_answer_quickly_and_share_no_secret "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Full Flaredb   120 instances::boto3_and_awscli_run_instances "root ip python3 qemu-system-x86_64 busybox qemu-img syslinux mcopy",
    Full Flaredb   120 instances::guests_go_on_while_their_process_is_killed "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
    Full Flaredb   900 instances::guests_go_on_while_their_process_is_killed_fifty_times "root ip qemu-system-x86_64 busybox qemu-img" timed exclusive,
};

const PHOTON: &[Scenario] = scenarios! {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_needs_are_known() {
        let mut names = BTreeSet::new();
        for (_, scenario) in all() {
            assert!(names.insert(scenario.name), "{} is listed twice", scenario.name);
            assert!(
                matches!(scenario.tier, Tier::Gate | Tier::Full),
                "{}: use the flag `timed`",
                scenario.name
            );
            xtask::needs::missing(&scenario.needs.split_whitespace().collect::<Vec<_>>()).unwrap();
        }
    }
}
