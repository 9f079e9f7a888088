# shellcheck shell=bash
# FlashDNS's slots for transfers, dynamic updates and imports. Afterwards, b cannot import for 15 minutes.

slots_transfer() { at pc dig +tries=1 -k "$1-slots.key" @192.168.1.10 -p 5300 "$2" AXFR; }
# Hangs up on an import. The delay converges on the time at which its rows are being written.
slots_interrupt_import() {
    if at pc curl -sS -m "${slots_delay_ms}e-3" --cacert n1/pki/ca.crt --oauth2-bearer "$(cat b.token)" --json @import.json \
        https://192.168.1.10:7201/photon.flashdns.v1.Zones/ImportZone > import.log; then
        slots_delay_ms=$((slots_delay_ms / 2 + 10))
    else
        slots_delay_ms=$((slots_delay_ms * 5 / 4))
    fi
    prints '4 running or interrupted imports' cat import.log
}

sed -i '/^\[dns\]/a tcp_idle_timeout_ms = 120000' n1/config/flashdns*.toml
restart
# Larger than the buffers between the node and a client that does not read.
printf '%s\n' '@ 60 SOA ns1 h 1 2 3 4 5' '@ NS ns1' "\$GENERATE 1-3000 h\$ TXT \${0,200}" > slots.zone
as b dns zone import slots.example slots.zone
as b dns key create slots.example slots --update --transfer > b-slots.key
as a dns key create a.example slots --update --transfer > a-slots.key

start_holder pc budgets/dns_load.py transfers
prints 192.0.2.1 slots_transfer a a.example
unaffected 'DNS transfers'
prints 'Transfer failed' slots_transfer b slots.example
release

start_holder pc budgets/dns_load.py updates
printf '%s\n' 'server 192.168.1.10 5300' 'zone a.example' 'add new.a.example 60 TXT x' send | at pc nsupdate -v -k a-slots.key
unaffected 'DNS updates'
release

jq -Rs '{name: "slots.example", zone_file: .}' slots.zone > import.json
slots_delay_ms=100
eventually slots_interrupt_import
as a dns zone import imported.a.example slots.zone
unaffected 'DNS imports'
as a dns zone delete imported.a.example --yes
as b dns zone delete slots.example --yes
