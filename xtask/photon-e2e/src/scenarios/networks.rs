//! Networks as their users have them.

mod addresses;
mod agreement;
mod explained;
mod flows;
mod frames;
mod groups;
mod guide;
mod hostile;
mod leases;
mod neutron;
mod old_kernel;
mod projects;
mod restarts;
mod routers;
mod tenants;
pub(crate) mod testbed;
mod virtual_machine;

pub(super) use self::{
    addresses::addresses_are_given_out_once,
    agreement::{three_data_planes_agree, three_data_planes_agree_about_a_thousand_packets},
    explained::{why_is_right_about_five_hundred_random_pairs, why_is_right_about_random_pairs},
    flows::each_flow_has_its_record_at_both_ends,
    groups::{
        groups_let_in_what_they_allow_and_cut_what_they_do_not_allow_any_more,
        thousand_connections_end_when_their_rule_is_withdrawn,
    },
    guide::guide_to_networks_works_as_it_is_typed,
    hostile::frames_of_a_hostile_guest_are_stopped,
    leases::guests_get_their_addresses,
    neutron::{openstack_networks_work_as_they_are_typed, tests_of_neutron_pass},
    old_kernel::packets_go_on_where_the_kernel_has_no_links_for_programs,
    projects::networks_belong_to_their_project,
    restarts::{
        packets_go_on_through_fifty_kills_and_five_minutes_without_a_database,
        packets_go_on_whatever_happens_to_the_process,
    },
    routers::routers_connect_networks_and_floating_ips_reach_guests,
    tenants::two_tenants_with_the_same_addresses_never_meet,
    virtual_machine::guest_boots_with_its_address_name_and_metadata,
};
use super::{Run, say};
