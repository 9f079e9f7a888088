//! Scenarios of FlareDB.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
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
    Full Flaredb   900 mixed_versions::mixed_cluster_elects_transfers_changes_members_and_sends_snapshots "root ip curl git jq" exclusive,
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
