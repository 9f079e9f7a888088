#!/bin/bash
# Knot and BIND follow a zone by NOTIFY and IXFR, unsigned and signed. The zone is then imported back from BIND.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

photon dns key create example.test xfr --transfer > xfr.key
photon dns key create example.test edit --update > edit.key
photon dns zone create other.test
photon dns key create other.test xfr --transfer > other.key
prints REFUSED primary +comments example.test AXFR
prints REFUSED primary +comments example.test IXFR=1
prints REFUSED primary +comments example.test AXFR -k edit.key
prints BADSIG primary example.test AXFR -k other.key
prints BADKEY primary other.test AXFR -k edit.key

mkdir bind
cat > named.conf << END
include "$PWD/xfr.key";
options { directory "$PWD/bind"; listen-on port 5302 { 192.168.1.20; }; listen-on-v6 { none; }; pid-file none;
    session-keyfile none; recursion no; dnssec-validation no; notify no; allow-transfer { key xfr; }; };
controls { };
zone "example.test" { type secondary; file "zone"; primaries { 192.168.1.10 key xfr; }; };
END
start_knot
at pc named -g -n 1 -c "$PWD/named.conf" &> bind.log &

axfr() { at pc dig -k xfr.key +noall +answer +onesoa "$@" example.test AXFR; }
normalized() { axfr "$@" | tr '[:upper:]' '[:lower:]' | sort; }
in_sync() {
    dnssec '.problem == ""' && normalized @192.168.1.10 > ours && grep -q hostmaster ours &&
        normalized @192.168.1.20 -p 5301 | diff ours - && normalized @192.168.1.20 -p 5302 | diff ours -
}
edit() {
    update edit "add new$1.example.test 5 TXT $1" "add www.example.test $1 A 192.0.2.10$1" "delete new$(($1 - 1)).example.test"
    photon dns record create example.test "api$1" AAAA "2001:db8::$1"
    eventually in_sync
}
eventually in_sync
photon dns secondary add example.test 192.168.1.20:5301 --key xfr
photon dns secondary add example.test 192.168.1.20:5302
edit 1
prints 'IN DS' photon dns dnssec enable example.test
edit 2
# Large enough for several messages.
echo "\$GENERATE 1-200 host\$ A 192.0.2.\$" >> example.zone
photon dns zone import example.test example.zone
edit 3
axfr @192.168.1.20 -p 5301 > signed.zone
dnssec-verify -x -o example.test signed.zone
prints "$(dnssec .ds | tr '[:lower:]' '[:upper:]')" dnssec-dsfromkey -f signed.zone example.test
eventually prints True field "all(row['notified_serial'] == $(serial) for row in it)" dns secondary list example.test
# Only the first transfer was a full one.
[[ $(grep -c 'AXFR, incoming.*finished' knot.log) == 1 ]]
fails grep -E 'AXFR-style|fallback|not exact|failed while' knot.log bind.log
[[ -s bind/zone.jnl ]]

refused 'uses this key' photon dns key delete example.test xfr
photon dns secondary remove example.test 192.168.1.20:5301
photon dns key delete example.test xfr
eventually prints BADKEY primary example.test AXFR -k xfr.key

records() { photon dns zone export example.test | grep -vE '^;| SOA '; }
records > before
photon dns zone delete example.test
refused REFUSED photon dns zone import example.test --from 192.168.1.20:5302
refused BADSIG photon dns zone import example.test --from 192.168.1.20:5302 --key-file other.key
for port in 5301 5302; do
    photon dns zone import example.test --from 192.168.1.20:$port --key-file xfr.key
    records | diff -i before -
done
