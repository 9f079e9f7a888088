# shellcheck shell=bash
# Memory, calls, streams and connections of a control port. All servers share this code; FlashDNS stands for them.

export_zone=(nsenter --net=/run/netns/pc curl -sS -m 300 --cacert n1/pki/ca.crt -H "authorization: Bearer $(cat b.token)"
    -X POST https://192.168.1.10:7201/photon.flashdns.v1.Zones/ExportZone)
for number in {1..17}; do
    # Each call announces a message of 16 MiB. The pipe stays open, so the message never arrives.
    mkfifo "request-$number"
    "${export_zone[@]}" -H 'content-type: application/grpc' -D "response-$number" -T . 0<> "request-$number" &> /dev/null &
    holders+=($!)
    printf '\0\1\0\0\0' > "request-$number"
done
eventually grep -r --include 'response-*' 'request%20memory' .
unaffected 'request memory'
release

stop n1 TERM
sed -i '/^\[server\]/a requests_max = 32\nconnections_max = 48\nrequest_timeout_ms = 300000' n1/config/flashdns*.toml
up
eventually bystander_site
eventually prints 192.0.2.1 bystander_dig www.a.example
eventually as b dns zone list

# hold_calls RPC COUNT
hold_calls() { start_holder pc hold_calls.py 192.168.1.10 7201 "/photon.flashdns.v1.$1" "$2" n1/pki/ca.crt b.token; }

hold_calls Zones/ListZones 40
refused 'share of 8 concurrent calls' as b dns zone list
unaffected 'control calls'
release

hold_calls Zones/ExportZone 12
refused 'share of 8 open streams' as b dns zone export b.example
prints www as a dns zone export a.example
unaffected 'control streams'
release

hold_calls Zones/ListZones 100
(($(metric flashdns flashdns_grpc_connections_refused_total) > 0))
unaffected 'control connections'
release
