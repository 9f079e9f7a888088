# shellcheck shell=bash
# The tunnels that `photon vm ssh` uses.

tunnel_url=https://192.168.1.10:7204/photon.prismnet.v1.Hosts/OpenTunnel
tunnel_curl=(curl -sS --include --http2 --cacert n1/pki/ca.crt -H 'content-type: application/grpc')
tunnel_open() {
    at pc "${tunnel_curl[@]}" -m 20 --oauth2-bearer "$(cat "$1.token")" --data-binary "@$1.grpc" $tunnel_url | tr -d '\0'
}
tunnels_are_open() { (($(at b-web ss -Htn 'sport = 22' | wc -l) == 256)); }
# OpenTunnelRequests for a-web:80 and b-web:22.
printf '\0\0\0\0\x09\x12\x05%s\x18\x50' a-web > a.grpc
printf '\0\0\0\0\x09\x12\x05%s\x18\x16' b-web > b.grpc
as a net group allow default tcp:80 --from hosts
as b net group allow default tcp:22 --from hosts

start_holder b-web budgets/silent_server.py 22
in_background pc "${tunnel_curl[@]}" --oauth2-bearer "$(cat b.token)" --data-binary @b.grpc \
    --parallel --parallel-max 256 "$tunnel_url#[1-1000]" &> tunnels.log
eventually tunnels_are_open
prints '256%20tunnels' tunnel_open b
prints 'a-web sees' tunnel_open a
unaffected 'tunnels'
release
