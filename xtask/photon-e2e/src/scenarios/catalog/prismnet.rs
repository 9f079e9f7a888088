//! Scenarios of PrismNET.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Flaredb     3 networks::networks_belong_to_their_project "curl",
    Gate Flaredb    11 networks::tenants_with_overlapping_addresses_are_isolated "root ip",
    Gate Flaredb     5 networks::frames_of_a_hostile_guest_are_stopped "root ip ping",
    Gate Flaredb    13 networks::security_groups_admit_and_revoke_connections "root ip" timed,
    Gate Flaredb    11 networks::routers_connect_networks_and_floating_ips_reach_guests "root ip ping" timed,
    Gate Flaredb    24 networks::forwarding_survives_kills_takeovers_and_outage "root ip bpftool" timed,
    Gate Flaredb    10 isolation::nodes_are_closed_to_guests "root ip jq nft iptables socat qemu-system-x86_64 qemu-img",
    Full Flaredb    60 isolation::nodes_are_closed_on_external_networks "root ip dig jq nft ping socat",
    Gate Flaredb    15 isolation::encryption_hides_and_authenticates_guest_traffic "root ip nft ping jq socat python3 tcpdump wg wireguard-go qemu-system-x86_64 qemu-img",
    Full Flaredb   120 isolation::encryption_survives_faults_and_node_changes "root ip nft ping jq socat python3 tcpdump wg wireguard-go",
    Full Flaredb    50 isolation::encryption_cost_is_measured "root ip nft ping jq socat python3 wg wireguard-go" timed exclusive,
    Full Flaredb     8 networks::addresses_are_allocated_once "",
    Full Embedded   35 networks::openstack_cli_manages_networks "python3",
    Full Embedded    3 networks::networks_guide_runs_verbatim "root ip dig ping",
    Full Flaredb    10 networks::dhcp_clients_obtain_and_renew_leases "root ip curl dig busybox dhclient dhcpcd rdisc6 networkctl dbus-daemon",
    Full Flaredb    16 networks::why_matches_packets_for_random_pairs "root ip ping",
    Full Flaredb    19 networks::flows_are_logged_at_both_ends "root ip",
    Full Flaredb     8 networks::three_data_planes_agree "root ip nft",
    Full Flaredb    22 networks::guest_boots_with_its_address_name_and_metadata "root ip qemu-system-x86_64 busybox ping",
    Full Flaredb   900 networks::neutron_tempest_tests_pass "python3",
    Full Flaredb   120 networks::deleting_a_rule_cuts_a_thousand_connections "root ip" timed,
    Full Flaredb   900 networks::forwarding_survives_fifty_kills_and_five_minute_outage "root ip bpftool" timed,
    Full Flaredb   120 networks::why_matches_packets_for_500_random_pairs "root ip ping",
    Full Flaredb   120 networks::three_data_planes_agree_about_a_thousand_packets "root ip nft",
    Full Embedded   30 networks::takeover_loses_no_packets_without_tcx "root ip qemu-system-x86_64 busybox",
};
