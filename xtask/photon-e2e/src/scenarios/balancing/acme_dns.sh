#!/bin/bash
# DNS-01 after a plain `photon up`: for a private server, and through a CNAME from a zone elsewhere.
# shellcheck source=/dev/null
. "$(dirname "$0")/pebble.sh"

# The CA's resolver, which also holds the zone that is elsewhere.
cat > elsewhere.zone << 'END'
@ 1 SOA ns hostmaster 1 1 1 1 1
@ 1 NS ns
_acme-challenge 1 CNAME _acme-challenge.alias.a.example.
_acme-challenge.nas 1 CNAME _acme-challenge.alias.a.example.
END
cat > unbound.conf << END
server:
    interface: 127.0.0.1@5353
    username: ""
    chroot: ""
    directory: "$PWD"
    pidfile: ""
    use-syslog: no
    module-config: iterator
    do-not-query-localhost: no
    qname-minimisation: no
    cache-max-ttl: 0
auth-zone:
    name: elsewhere.example
    zonefile: elsewhere.zone
    for-downstream: no
forward-zone:
    name: a.example
    forward-addr: 127.0.0.1@5300
forward-zone:
    name: operator.example
    forward-addr: 127.0.0.1@5300
END
unbound -d -c unbound.conf &> unbound.log &
eventually prints hostmaster dig -p 5353 @127.0.0.1 elsewhere.example SOA
enable_pebble 5353
as a dns zone create a.example
as b dns zone create b.example
photon dns zone create operator.example

# The CA cannot reach the server, so the order falls back to DNS-01. The next one starts with it.
as a dns record create a.example private A 127.0.0.9
as a lb site add private.a.example --member 192.168.1.20:80 --https-only
prints status=200 visit https://private.a.example/
failures=$(grep -c 'set INVALID' pebble.log)
as a lb certificate update private.a.example --acme private.a.example
(($(grep -c 'set INVALID' pebble.log) == failures))
as a lb certificate create chosen --acme chosen.a.example --acme-challenge dns-01

as a lb site add nas.elsewhere.example --member 192.168.1.20:80 --acme-dns-alias alias.a.example
prints status=200 visit https://nas.elsewhere.example/
as a lb certificate create all --acme '*.elsewhere.example,elsewhere.example' --acme-dns-alias _acme-challenge.alias.a.example.
eventually prints NXDOMAIN dig -p 5300 @127.0.0.1 _acme-challenge.alias.a.example TXT
refused 'zone other.example: does not exist' as a lb certificate create none --acme other.example --acme-challenge dns-01

# A project validates only in its own zones, and only its own names.
foreign='needs a DNS challenge in a zone of the operator or of another project'
refused "$foreign" as b lb certificate create x --acme x.other.example --acme-dns-alias alias.a.example
refused "$foreign" as b lb certificate create x --acme x.a.example --acme-challenge dns-01
refused "$foreign" as b lb certificate create x --acme x.operator.example --acme-challenge dns-01
refused 'belongs to another project' as b lb certificate create x --acme nas.elsewhere.example --acme-dns-alias b.example
refused 'no HTTPS listener' as b lb certificate create x --acme x.operator.example
photon lb --project b certificate create y --acme y.operator.example
