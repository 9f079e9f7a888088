//! Scenarios of PrismNET.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Flaredb     3 networks::networks_belong_to_their_project "curl",
    Gate Flaredb    11 networks::two_tenants_with_the_same_addresses_never_meet "root ip",
    Gate Flaredb     5 networks::frames_of_a_hostile_guest_are_stopped "root ip ping",
    Gate Flaredb    13 networks::groups_let_in_what_they_allow_and_cut_what_they_do_not_allow_any_more "root ip" timed,
    Gate Flaredb    11 networks::routers_connect_networks_and_floating_ips_reach_guests "root ip ping" timed,
    Gate Flaredb    24 networks::packets_go_on_whatever_happens_to_the_process "root ip bpftool" timed,
    Gate Flaredb    10 isolation::nodes_are_closed_to_guests "root ip jq nft iptables socat qemu-system-x86_64 qemu-img",
    Full Flaredb    60 isolation::nodes_are_closed_on_external_networks "root ip dig jq nft ping socat",
    Gate Flaredb    15 isolation::encryption_hides_and_authenticates_guest_traffic "root ip nft ping jq socat python3 tcpdump wg wireguard-go qemu-system-x86_64 qemu-img",
    Full Flaredb   120 isolation::encryption_survives_faults_and_node_changes "root ip nft ping jq socat python3 tcpdump wg wireguard-go",
    Full Flaredb    50 isolation::encryption_cost_is_measured "root ip nft ping jq socat python3 wg wireguard-go" timed exclusive,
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
