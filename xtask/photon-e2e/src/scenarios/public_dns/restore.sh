#!/bin/bash
# Knot follows a signed zone, and it validates, through restores in place, of one zone and on a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

(umask 077 && echo 'a long test passphrase' > passphrase)
mkdir backups
backup() { photon -o json backup create "$PWD/backups" --data n1 --passphrase-file passphrase | jq -er .location; }
restore() { photon restore "$@" --data n1 --passphrase-file passphrase --yes 2>&1; }
axfr() { at pc dig -k xfr.key +noall +answer +onesoa "$@" example.test AXFR | tr '[:upper:]' '[:lower:]' | sort; }
in_sync() { axfr @192.168.1.10 > ours && grep -q hostmaster ours && axfr @192.168.1.20 -p 5301 | diff ours -; }
secondary() { photon -o json dns secondary list example.test | jq -e ".[0] | $1"; }
change() {
    eventually photon dns record create example.test undone A 192.0.2.9
    eventually prints 192.0.2.9 at pc dig @192.168.1.20 -p 5301 +short undone.example.test
    before=$(serial)
}
is_restored() { in_sync && ! grep undone ours && (($(serial) > before)) && validates; }

photon dns key create example.test revoked --update > revoked.key
unsigned=$(backup)
photon dns key create example.test xfr --transfer > xfr.key
photon dns secondary add example.test 192.168.1.20:5301 --key xfr
photon dns dnssec enable example.test --dnskey-ttl-s 1 --propagation-s 1 --parent-ds-ttl-s 1
photon dns dnssec confirm-ds example.test
old_keys=$(backup)
photon dns key delete example.test revoked
photon dns dnssec rollover example.test ksk
eventually photon dns dnssec confirm-ds example.test
eventually dnssec '.keys | length == 2'
trust
latest=$(backup)

eventually prints 'does not serve example.test' doctor
secondary '.lag_s > 15 and .served_serial == 0'
curl -s http://127.0.0.1:7301/metrics | grep '^flashdns_secondary_lag_seconds [1-9]'
start_knot
eventually secondary ".lag_s == 0 and .served_serial == $(serial)"
eventually fails prints 'does not serve' doctor

for file in "$old_keys" "$unsigned"; do
    change
    restore "$file"
    eventually is_restored
    prints BADKEY primary example.test AXFR -k revoked.key
    [[ $(primary -k xfr.key +noall +answer example.test "IXFR=$before" | awk '$4 == "SOA"' | wc -l) == 2 ]]
done

change
photon dns zone create other.test
refused 'no zone other.test' restore "$latest" --zone other.test
restore "$old_keys" --zone example.test --dry-run
[[ $(serial) == "$before" ]]
restore "$old_keys" --zone example.test
eventually is_restored
prints BADKEY primary example.test AXFR -k revoked.key
change
photon dns zone delete example.test
restore "$latest" --zone example.test
eventually is_restored
prints other.test photon dns zone list

# The new host cannot guess this serial, and learns it from Knot.
sed -i 's/hostmaster 1 /hostmaster 2026123001 /' example.zone
photon dns zone import example.test example.zone
change
stop n1 TERM
rm -r n1
prints 'keys of zone example.test. may be outdated' restore "$latest"
start n1 "$PHOTON" up --data n1 --port dns=53
validates
eventually is_restored
