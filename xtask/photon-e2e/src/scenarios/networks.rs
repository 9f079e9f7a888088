//! Scenarios that use PrismNET's networks as a user would.

mod addresses;
mod dhcp;
mod differential;
mod firewalls;
mod flows;
mod frames;
mod groups;
mod guide;
mod hostile;
mod neutron;
mod old_kernel;
mod projects;
mod restarts;
mod routers;
mod tenants;
pub(crate) mod testbed;
mod virtual_machine;
mod why;

pub(super) use self::{
    addresses::addresses_are_allocated_once,
    dhcp::dhcp_clients_obtain_and_renew_leases,
    differential::{three_data_planes_agree, three_data_planes_agree_about_a_thousand_packets},
    firewalls::networks_work_beside_ufw_and_firewalld,
    flows::flows_are_logged_at_both_ends,
    groups::{deleting_a_rule_cuts_a_thousand_connections, security_groups_admit_and_revoke_connections},
    guide::networks_guide_runs_verbatim,
    hostile::frames_of_a_hostile_guest_are_stopped,
    neutron::{neutron_tempest_tests_pass, openstack_cli_manages_networks},
    old_kernel::takeover_loses_no_packets_without_tcx,
    projects::networks_belong_to_their_project,
    restarts::{
        forwarding_survives_fifty_kills_and_five_minute_outage,
        forwarding_survives_kills_takeovers_and_outage,
    },
    routers::routers_connect_networks_and_floating_ips_reach_guests,
    tenants::tenants_with_overlapping_addresses_are_isolated,
    virtual_machine::guest_boots_with_its_address_name_and_metadata,
    why::{why_matches_packets_for_500_random_pairs, why_matches_packets_for_random_pairs},
};
use super::{Run, print_note};
