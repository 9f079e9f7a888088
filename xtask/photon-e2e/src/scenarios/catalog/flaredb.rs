//! Scenarios of FlareDB.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Flaredb    18 guide::operations_guide_runs_verbatim "",
    Gate Flaredb    26 kills::acknowledged_writes_survive_kills_of_the_leader_and_of_all_nodes "" timed,
    Gate Flaredb    12 replaced_disks::flaredb_loses_nothing_when_disks_are_replaced "",
    Gate Flaredb     3 syscalls::no_write_is_acknowledged_before_a_quorum_has_synced_it "root strace",
    Full Flaredb   606 dead_voter::dead_voter_causes_no_leak_in_ten_minutes "" exclusive,
    Full Flaredb   607 dead_voter::dead_voter_causes_no_leak_in_ten_minutes_with_file_limit "" exclusive,
    Full Flaredb    64 dead_voter::dead_voter_causes_no_leak_in_one_minute_with_file_limit "" exclusive,
    Full Flaredb   607 elections::flaredb_has_no_spurious_election_in_ten_minutes "" exclusive,
    Full Flaredb    32 elections::flaredb_has_no_spurious_election_in_30_seconds "" exclusive,
    Full Flaredb   316 faults::dead_node_with_2_gib_is_replaced_under_load "root ip nft curl" exclusive,
    Full Flaredb   113 faults::flaredb_stays_consistent_under_faults "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Flaredb    15 faults::dead_node_is_replaced_under_load "root ip nft curl" exclusive,
    Full Flaredb   405 faults::flaredb_survives_every_fault "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Flaredb  2310 faults::twenty_million_records_survive_slow_reads_and_a_replacement "root ip nft curl" exclusive,
    Full Flaredb    28 leaders::no_write_is_lost_when_the_leader_is_killed_twenty_times_under_64_writers "" timed exclusive,
    Full Flaredb    50 mass_expiry::million_records_expire_at_once_without_an_election "" timed exclusive,
    Full Flaredb    21 mixed_versions::mixed_cluster_elects_transfers_changes_members_and_sends_snapshots "root ip curl git jq" exclusive,
    Full Flaredb    21 rolling_upgrade::flaredb_of_0_4_and_of_today_share_a_cluster_under_load "git" exclusive,
    Full Flaredb    97 overload::tenfold_overload_is_shed_without_losing_throughput "" timed exclusive,
    Full Flaredb   349 replaced_disks::flaredb_loses_nothing_when_a_hundred_disks_are_replaced "",
    Full Flaredb    31 replaced_disks::node_survives_twenty_kills_during_snapshot_install "",
    Full Flaredb     5 replaced_disks::node_survives_kills_during_snapshot_install "",
    Full Flaredb    31 scale::scan_of_two_million_keys_is_consistent_and_memory_bounded "" exclusive,
    Full Flaredb   248 scale::node_with_10_gib_fits_2_gib_of_memory_and_recovers_in_ten_seconds "" timed exclusive,
    Full Flaredb    10 scale::scan_under_writes_is_consistent_and_memory_bounded "" exclusive,
    Full Flaredb     8 scale::killed_node_recovers_within_ten_seconds "" timed exclusive,
    Full Flaredb     8 syscalls::one_sync_serves_many_writers "root strace" timed exclusive,
};
