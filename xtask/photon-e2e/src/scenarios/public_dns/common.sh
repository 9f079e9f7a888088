# shellcheck shell=bash
# A cloud on the mock LAN that serves port 53, and a zone with every kind of answer.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --port dns=53
cat > example.zone << 'END'
$TTL 2
@ SOA ns hostmaster 1 86400 7200 3600000 2
@ NS ns
@ MX 10 Mail
ns A 192.168.1.10
Mail A 192.0.2.25
www A 192.0.2.1
www HTTPS 1 Mail alpn=h2
www CAA 0 issue "ca.test"
_sip._tcp SRV 0 0 5060 Mail
sip NAPTR 1 1 "S" "SIP+D2T" "" _Sip._tcp
*.wild A 192.0.2.2
m.wild TXT "not a wildcard"
*.alias CNAME x.wild
dangling CNAME missing
old DNAME wild
child NS ns.child
ns.child A 192.168.1.20
END
photon dns zone import example.test example.zone

primary() { at pc dig @192.168.1.10 +norecurse "$@"; }
serial() { primary +short example.test SOA | cut -d' ' -f3; }
# update KEY COMMANDS...: one nsupdate message, over UDP if it is small.
update() { printf '%s\n' 'server 192.168.1.10' "${@:2}" send | at pc nsupdate -u 30 ${1:+-k "$1.key"}; }
secret() { awk -F'"' '/secret/ { print $2 }' "$1.key"; }
# dnssec FILTER [ZONE]
dnssec() { photon -o json dns dnssec show "${2:-example.test}" | jq -er "$1"; }

# Starts Knot on port 5301 of the pc, as a secondary with the key xfr.
start_knot() {
    mkdir knot
    cat > knot.conf << END
server:
  rundir: $PWD/knot
  listen: 192.168.1.20@5301
control:
  listen: /proc/self/cwd/knot.sock
log:
  - target: stderr
    any: info
database:
  storage: $PWD/knot
key:
  - id: xfr
    algorithm: hmac-sha256
    secret: $(secret xfr)
remote:
  - id: flashdns
    address: 192.168.1.10
    key: xfr
acl:
  - id: signed
    key: xfr
    action: [notify, transfer]
zone:
  - domain: example.test
    storage: $PWD/knot
    master: flashdns
    acl: signed
END
    at pc knotd -c knot.conf &> knot.log &
}

# trust: makes the zone's current DS the one that `validates` accepts, as a parent zone would.
trust() { dnssec .ds | awk '{ print "trust-anchors { example.test static-ds", $1, $2, $3, "\"" $4 "\"; };" }' > anchor; }
validates() { prints 'fully validated' at pc delv @192.168.1.10 -a anchor +root=example.test www.example.test; }
# doctor: its findings, whatever their severity.
doctor() { photon doctor || true; }

# start_unbound DS SERVER: a validating resolver at the pc, which asks SERVER for the zone test.
start_unbound() {
    cat > unbound.conf << END
server:
  interface: 127.0.0.1
  username: ""
  chroot: ""
  pidfile: ""
  directory: "$PWD"
  use-syslog: no
  val-log-level: 2
  aggressive-nsec: no
  local-zone: "test." nodefault
  trust-anchor: "test. DS $1"
END
    printf "stub-zone:\n  name: %s\n  stub-addr: $2\n" . test >> unbound.conf
    at pc unbound -d -c unbound.conf &> unbound.log &
    eventually grep -q 'start of service' unbound.log
}
# resolve QUESTION...: the status of each of Unbound's answers, followed by "ad" if it is validated.
resolve() {
    at pc dig @127.0.0.1 +timeout=20 "$@" | tr -d , |
        awk '/status:/ { status = $6 } /^;; flags/ { print status (/ ad;/ ? " ad" : "") }'
}
# is_secure ZONE...: an answer and a denial of each zone validate.
is_secure() {
    local zone seen
    for zone; do
        seen=$(resolve "www.$zone" "n$RANDOM.$zone" | xargs)
        [[ $seen == 'NOERROR ad NXDOMAIN ad' ]] || { echo "$zone: $seen" >&2 && return 1; }
    done
}
# keep_checking COMMAND...: repeats a check in the background until stop_checking, which fails if one did.
keep_checking() {
    rm -f stop
    (until [[ -e stop ]]; do "$@" && echo >> rounds || exit 1; sleep 0.1; done) &
    checker=$!
}
stop_checking() { touch stop && wait "$checker"; }
