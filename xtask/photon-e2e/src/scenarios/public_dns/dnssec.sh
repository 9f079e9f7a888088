#!/bin/bash
# One Unbound per node validates a zone through ZSK and KSK rollovers, a database outage, and going unsigned.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

for n in 2 3; do
    namespace n$n && cable n$n $((9 + n))
    up_at n$n --name n$n --join "$(join_token --voter)" --port dns=53
done
eventually photon dns zone create test --minimum-s 2 --name-server ns.example.test
photon dns dnssec enable test
photon dns dnssec enable example.test --dnskey-ttl-s 2 --propagation-s 5 --parent-ds-ttl-s 2
photon dns key create example.test all --update --transfer > all.key
is_steady() { dnssec '[.keys[].state] == ["active", "active"]'; }
eventually is_steady

for node in 10 11 12; do
    eventually prints RRSIG at pc dig @192.168.1.$node +dnssec +noall +answer example.test DS
    eventually prints RRSIG at pc dig @192.168.1.$node +dnssec example.test SOA
    cat > unbound$node.conf << END
server:
  interface: 127.0.0.$node
  username: ""
  chroot: ""
  pidfile: ""
  directory: "$PWD"
  use-syslog: no
  val-log-level: 2
  aggressive-nsec: no
  use-caps-for-id: yes
  local-zone: "test." nodefault
  trust-anchor: "test. DS $(dnssec .ds test)"
END
    printf "stub-zone:\n  name: %s\n  stub-addr: 192.168.1.$node\n" . test example.test >> unbound$node.conf
    at pc unbound -d -c unbound$node.conf &> unbound$node.log &
    eventually grep -q 'start of service' unbound$node.log
done

# Every resolver must give each answer with the AD bit.
validate() {
    local node
    printf '%s.example.test %s %s %s\n' www A NOERROR 1 @ MX NOERROR 1 sip NAPTR NOERROR 1 www HTTPS NOERROR 1 \
        @ CDS NOERROR 1 @ CDNSKEY NOERROR 1 www TXT NOERROR 0 _tcp A NOERROR 0 child DS NOERROR 0 \
        "n$RANDOM" A NXDOMAIN 0 "a.$RANDOM.www" A NXDOMAIN 0 dangling A NXDOMAIN 1 "x$RANDOM.wild" A NOERROR 1 \
        "x$RANDOM.wild" MX NOERROR 0 "$RANDOM.alias" A NOERROR 2 "$RANDOM.old" A NOERROR 3 | sed 's/^@\.//' > expected
    cut -d' ' -f1,2 expected > questions
    for node in 10 11 12; do
        at pc dig @127.0.0.$node +timeout=20 -f questions | tr -d , |
            awk '/status:/ { status = $6 } /^;; flags/ { print status, (/ ad;/ ? $10 : "not validated") }' |
            paste -d' ' questions - | diff expected -
    done
    echo >> rounds
}
# validate_until COMMAND...: validates and changes the zone until the command succeeds.
validate_until() {
    local deadline=$((SECONDS + 120))
    until "$@"; do
        ((SECONDS < deadline))
        update all "add h$RANDOM.example.test 2 A 192.0.2.7"
        validate
    done
    validate
}
validate

# The ZSK rolls on its schedule.
old=$(dnssec '[.keys[].tag]')
photon dns dnssec enable example.test --zsk-lifetime-s 7
validate_until dnssec '.keys | length == 3'
photon dns dnssec enable example.test --zsk-lifetime-s 0
validate_until is_steady

# The parent zone gets the new DS by itself.
photon dns dnssec rollover example.test ksk
validate_until is_steady
eventually prints "$(dnssec .ds)" primary +short +nosplit example.test DS
dnssec "[.keys[].tag] - $old | length == 2"

axfr() { at pc dig -k all.key "@192.168.1.$1" +noall +answer example.test AXFR; }
identical() { axfr 10 > zone && grep -q RRSIG zone && axfr 11 | diff zone - && axfr 12 | diff zone -; }
eventually identical

# server NODE SERVICE: the process that the node's supervisor started.
# shellcheck disable=SC2154 # pids is common.sh's.
server() { pgrep -P "${pids[$1]}" -f "$2 serve"; }
databases=("$(server n1 flaredb)" "$(server n2 flaredb)" "$(server n3 flaredb)")
kill -STOP "${databases[@]}"
refused SERVFAIL update all 'zone example.test' 'add down.example.test 2 TXT x'
validate
eventually grep -qa "\"serial\":$(serial)," n2/flashdns/zones.checkpoint
kill_and_wait "$(server n2 flashdns)"
eventually identical
validate
kill -CONT "${databases[@]}"

validate
eventually photon dns dnssec disable example.test
eventually prints '0 0 0 00' primary +short example.test CDS
eventually dnssec '.state == "unsigned" and .problem == ""'
prints 'rd ra; QUERY: 1, ANSWER: 1' at pc dig @127.0.0.10 last.wild.example.test
fails grep 'validation failure' unbound*.log
echo "$(wc -l < rounds) rounds of 16 questions validated on each of 3 nodes" > notes
