//! Scenarios of ChainFire.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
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
