# shellcheck shell=bash
# Memory, calls, streams and connections of a control port. All servers share this code; FlashDNS stands for them.

export_zone=/photon.flashdns.v1.Zones/ExportZone
export_was_refused() {
    (($(metric flashdns "flashdns_grpc_calls_total{rpc=\"$export_zone\",code=\"ResourceExhausted\"}") > 0))
}
start_holder pc hold_messages.py 192.168.1.10 7201 $export_zone 20 n1/pki/ca.crt b.token
eventually export_was_refused
unaffected 'request memory'
release

stop n1 TERM
sed -i '/^\[server\]/a requests_max = 32\nconnections_max = 48\nrequest_timeout_ms = 300000' n1/config/flashdns*.toml
up
wait_for_bystander
eventually as b dns zone list

# hold_calls RPC COUNT BODY
hold_calls() { start_holder pc hold_calls.py 192.168.1.10 7201 "/photon.flashdns.v1.$1" "$2" n1/pki/ca.crt b.token "$3"; }

hold_calls Zones/ListZones 40 '{'
refused 'share of 8 concurrent calls' as b dns zone list
unaffected 'control calls'
release

hold_calls Zones/ExportZone 12 '{'
refused 'share of 8 open streams' as b dns zone export b.example
prints www as a dns zone export a.example
unaffected 'control streams'
release

hold_calls Zones/ListZones 64 '{}'
(($(metric flashdns flashdns_grpc_connections_refused_total) > 0))
unaffected 'control connections'
release
