//! Scenarios of ChainFire.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Chainfire  33 etcdctl::etcdctl_drives_chainfire "etcd etcdctl",
    Gate Chainfire  19 faults::no_write_is_lost_when_chainfires_leader_is_killed_three_times "root ip nft curl" timed,
    Gate Chainfire   5 gateway::chainfire_json_gateway_matches_etcd "curl etcd",
    Gate Chainfire   1 registry::process_is_registered_only_while_ready "etcd",
    Full Chainfire 603 elections::chainfire_has_no_spurious_election_in_ten_minutes "" exclusive,
    Full Chainfire   9 etcdctl::etcdctl_drives_etcd "etcd etcdctl",
    Full Chainfire 226 faults::leases_survive_paused_leader_and_clock_skew "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Chainfire  34 faults::no_write_is_lost_when_chainfires_leader_is_killed_twenty_times "root ip nft curl" timed exclusive,
    Full Chainfire 363 faults::chainfire_survives_every_fault "root ip nft strace curl qemu-system-x86_64 qemu-img" timed exclusive,
    Full Chainfire 363 leases::thousand_leases_expire_on_time_for_six_minutes "" timed exclusive,
    Full Chainfire  22 leases::leases_expire_on_time_on_slow_disks "root strace" timed exclusive,
    Full Chainfire   3 leases::watch_reauthenticates_after_etcd_restart "etcd",
    Full Chainfire  22 leases::thousand_leases_expire_on_time "" timed exclusive,
    Full Chainfire  19 leases::keep_alive_through_follower_survives_paused_leader "" exclusive,
    Full Chainfire  70 patroni::patroni_fails_over_on_chainfire "curl python3 /usr/lib/postgresql psql",
    Full Chainfire   9 registry::resolver_tracks_live_instances "etcd",
    Full Chainfire 384 replaced_disks::chainfire_loses_nothing_when_a_hundred_disks_are_replaced "",
    Full Chainfire  13 replaced_disks::chainfire_loses_nothing_when_disks_are_replaced "",
    Full Chainfire 765 suites::etcd_client_suites_pass_on_etcd "root ip etcd etcdctl python3 protoc",
    Full Chainfire 138 suites::etcd_client_suites_pass_on_chainfire "root ip etcdctl python3 protoc",
};
