#!/bin/bash
# Unbound validates a subzone while its delegation and DS maintain themselves.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

fast=(--dnskey-ttl-s 2 --propagation-s 1 --parent-ds-ttl-s 2)
child=lab.mid.test
create() {
    printf '%s\n' "\$TTL 2" '@ SOA ns admin 1 60 60 3600 2' '@ NS ns' 'ns A 192.168.1.10' 'www A 192.0.2.1' > small.zone
    photon dns zone import "$1" small.zone
}
# has_record ZONE NAME TYPE [DATA]
has_record() { photon dns zone export "$1" | sed "s/^; //" | grep -i "^$2\. [0-9]* IN $3 ${4:-}"; }
has_current_ds() { has_record "$1" "$2" DS "$(dnssec .ds "$2")"; }
is_steady() { dnssec '[.keys[].state] == ["active", "active"]' "$1"; }
resolves() { [[ $(resolve "www.$child" "n$RANDOM.$child" | sed 's/ ad//' | xargs) == 'NOERROR NXDOMAIN' ]]; }
(umask 077 && echo 'a long test passphrase' > passphrase)
mkdir backups
restore() { photon restore "$backup" "$@" --data n1 --passphrase-file passphrase --yes; }

# The child is signed first, and its parent created and signed later.
create $child
photon dns dnssec enable $child "${fast[@]}"
create test
has_record test "ns.$child" A 192.168.1.10
prints 'Sign the parent zone' photon dns dnssec show $child
photon dns dnssec enable test "${fast[@]}"
eventually is_steady $child
start_unbound "$(dnssec .ds test)" 192.168.1.10
is_secure $child
prints 'NOERROR' resolve www.example.test
# Earlier releases exported the delegation as ordinary records.
photon dns zone export test | sed 's/^; \(.*\) ; managed by .*/\1/' > old.zone
backup=$(photon -o json backup create "$PWD/backups" --data n1 --passphrase-file passphrase | jq -er .location)

keep_checking is_secure $child
old_ds=$(dnssec .ds $child)
photon dns dnssec rollover $child ksk
eventually is_steady $child
[[ $(dnssec .ds $child) != "$old_ds" ]]
photon dns key create $child all --update > all.key
update all "zone $child" "add $child 2 NS ns2.$child" "add ns2.$child 2 A 192.168.1.10"
eventually has_record test "ns2.$child" A
prints 'is managed by flashdns' eval 'photon dns zone import test old.zone 2>&1'
restore --zone test
has_current_ds test $child
stop_checking

restore
eventually has_current_ds test $child
eventually fails has_record test "ns2.$child" A
eventually is_secure $child

# A zone comes between the two, is signed, and leaves again.
create mid.test
fails has_record test $child NS
photon dns dnssec enable mid.test "${fast[@]}"
has_current_ds mid.test $child
eventually is_steady mid.test
eventually is_secure $child mid.test
photon dns zone delete mid.test --yes
has_current_ds test $child
eventually is_secure $child

# A DS that was written by hand stays, and is reported until it is deleted.
photon dns record update test $child DS "$old_ds"
eventually prints 'matches no key' doctor
prints 'matches no key' photon dns zone show $child
has_record test $child DS "$old_ds"
photon dns record delete test $child DS
eventually fails prints 'matches no key' doctor
eventually is_secure $child

# Signing ends and starts again without one failed answer.
keep_checking resolves
photon dns dnssec disable $child
eventually dnssec '.state == "unsigned"' $child
photon dns dnssec enable $child "${fast[@]}"
eventually is_steady $child
eventually is_secure $child
stop_checking

# A load balancer's wildcard name survives an import.
photon lb create web --listen 8080 --member 192.168.1.20:9 --check none --dns-name '*.apps.test'
eventually prints 192.168.1.10 primary +short shop.apps.test
create test
prints 192.168.1.10 primary +short shop.apps.test

# Refusals are logged and counted, and transfers state the expire time.
keymgr -t xfr > keymgr.txt
photon dns key create test xfr --transfer --key-file keymgr.txt
prints 'EXPIRE: 3600' primary -y "$(sed -n 's/^# //p' keymgr.txt)" +expire +comments test AXFR
prints 'EXPIRE: 3600' primary +expire test SOA
prints BADSIG primary -y "hmac-sha256:xfr:$(secret all)" test AXFR
eventually grep 'transfer refused.*192.168.1.20.*xfr.*BADSIG' n1/logs/flashdns.log
curl -s http://127.0.0.1:7301/metrics | grep -x 'flashdns_transfers_total{outcome="refused"} 1'
