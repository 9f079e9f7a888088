# shellcheck shell=bash
# FlashDNS: zones, record sets, bytes, zone files and history.

dns_file() { printf '%s\n' '@ 60 SOA ns1 h 1 2 3 4 5' '@ NS ns1' "$1" > b.zone; }
# Sends the commands on standard input to b's zone.
dns_update() { { printf 'server 192.168.1.10 5300\nzone b.example\n' && cat; } | at pc nsupdate -k b-dns.key; }

photon project limit b --dns-zones 1 --dns-record-sets 10 --dns-bytes 4000
as b dns zone create b.example
refused 'quota is 1 zones' as b dns zone create second.example
unaffected 'DNS zones'

dns_file "\$GENERATE 1-8 h\$ TXT x"
as b dns zone import b.example b.zone
as b dns key create b.example updates --update > b-dns.key
refused 'quota is 10 record sets' as b dns record create b.example more TXT x
refused REFUSED dns_update <<< $'add more.b.example 60 TXT x\nsend'
unaffected 'DNS record sets'

refused 'quota is 4000 bytes' as b dns record update b.example h1 TXT "$(printf '%04000d' 0)"
dns_file "\$GENERATE 1-100000 h\$ TXT \${0,200}"
refused 'than the quota allows' as b dns zone import b.example b.zone
unaffected 'DNS bytes'

printf 'delete h1.b.example TXT\nadd h1.b.example 60 TXT %s\nsend\n' {1..110} | dns_update
as b -o json dns zone history b.example | jq -e 'length == 100'
unaffected 'DNS history'

photon project limit b --dns-record-sets 1 --dns-bytes 1
as b dns record delete b.example h1 TXT
as b dns zone delete b.example --yes
photon project limit b --dns-zones 20 --dns-record-sets 10000 --dns-bytes 8388608
