//! Scenarios of the metadata store.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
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
