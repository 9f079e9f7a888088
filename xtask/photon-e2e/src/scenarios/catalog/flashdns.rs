//! Scenarios of FlashDNS.

use super::{Backend, Scenario, Tier};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    Gate Embedded    8 differential::responses_match_nsd_and_knot "nsd knotd",
    Gate Embedded    1 prefixes::flashdns_serves_from_the_embedded_backend "",
    Gate Chainfire   3 prefixes::flashdns_serves_from_the_chainfire_backend "",
    Gate Chainfire   3 prefixes::flashdns_serves_from_etcd "etcd",
    Gate Flaredb     2 prefixes::flashdns_serves_from_the_flaredb_backend "",
    Gate Embedded    1 examples::standalone_example_serves_a_zone "",
    Gate Embedded    2 examples::http_api_example_publishes_a_record "python3",
    Gate Embedded    2 dns_cli::cli_records_are_published_as_entered "dig",
    Gate Embedded    5 zone_files::zone_file_import_matches_bind "dig named-compilezone",
    Gate Flaredb    10 public_dns::knot_and_bind_follow_a_changing_zone "root ip jq python3 dig nsupdate knotd named named-compilezone nft iptables qemu-system-x86_64 qemu-img",
    Gate Flaredb    15 public_dns::nsupdate_and_certbot_stay_within_their_keys "root ip curl openssl dig nsupdate named certbot pebble nft iptables qemu-system-x86_64 qemu-img",
    Full Flaredb    60 owners::octodns_syncs_a_zone_around_a_site "root ip curl dig jq nginx openssl pebble python3",
    Full Flaredb    33 isolation::projects_manage_their_own_zones "root ip jq dig nsupdate openssl socat nft",
    Full Flaredb    98 public_dns::unbound_validates_through_rollovers_and_an_outage "root ip jq dig nsupdate unbound",
    Full Flaredb    86 public_dns::signed_zone_and_secondary_survive_restores "root ip jq curl dig delv knotd",
    Full Flaredb    36 public_dns::signed_zone_survives_wrong_clocks "root ip jq cc python3 dig delv",
    Full Flaredb    84 public_dns::signed_zones_move_from_knot_while_unbound_validates "root ip jq dig delv knotd keymgr unbound dnssec-keygen",
    Full Flaredb    58 public_dns::delegations_maintain_themselves "root ip jq curl dig nsupdate keymgr unbound",
    Full Flaredb    20 dns_changes::dns_changes_are_served_within_100_ms "dig" timed,
    Full Embedded    6 dns_cli::zone_import_outlasts_cli_timeout "dig",
    Full Flaredb   218 changes_under_load::changes_under_load_flashdns "root ip curl dig jq nft iptables openssl python3 socat qemu-system-x86_64 busybox qemu-img syslinux mcopy" exclusive,
};
