#!/bin/bash
# Two projects manage zones. Neither can take the other's names, or change the answers that the other's guests get.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

lookup() { at "$1-web" dig +tries=1 +time=15 @169.254.169.254 "${@:2}"; }
public() { at pc dig +short +tries=1 @192.168.1.10 -p 5300 "$@"; }
update() { printf 'server 192.168.1.10 5300\nzone cdn.example\nadd %s 60 TXT x\nsend\n' "$1" | at pc nsupdate -k b.key; }
# The mock LAN has no resolver, so a forwarded query fails.
is_forwarded() { prints SERVFAIL lookup "$@"; }
has_warning() { [[ $(photon doctor 2>&1 || true) == *"$1"* ]]; }
# site PROJECT HOST
site() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout site.key -out site.crt \
        -subj "/CN=$2" -addext "subjectAltName=DNS:$2" 2> /dev/null
    as "$1" lb site add "$2" --member 10.1.0.10:80@shop --certificate site.crt --key site.key --no-wait
}

up
for project in a b; do
    tenant $project
    as $project net create shop --subnet 10.1.0.0/24
    guest $project-web n1 $project shop 10.1.0.10
    eventually as $project dns zone list
done

# A grant holds at once, and its zones are approved.
photon dns domain grant A.Example. a
refused 'granted to another project' as b dns zone create www.a.example
prints a.example as a dns domain list
as b -o json dns domain list | jq -e 'length == 0'
as a dns zone create a.example
as a dns record create a.example www A 192.0.2.1
as a dns record create a.example assets CNAME www.cdn.example
as a dns dnssec enable a.example
refused 86400 as a dns dnssec enable a.example --zsk-lifetime-s 8000
refused 'does not exist' as b dns key create a.example other --update
eventually prints RRSIG lookup b +dnssec www.a.example
prints 'ANSWER: 1, AUTHORITY: 0, ADDITIONAL: 0' lookup b +noedns www.a.example

# A first use reaches only the project's own guests, also after a restart.
as b dns zone create cdn.example
as b dns record create cdn.example www A 192.0.2.66
stop n1 TERM
up
eventually as a lb list
eventually as b dns zone list
eventually prints 192.0.2.66 lookup b www.cdn.example
prints 192.0.2.66 public www.cdn.example
is_forwarded a www.cdn.example
is_forwarded a +tcp +noedns www.cdn.example
is_forwarded a assets.a.example

# Zones and load balancers respect each other's names.
refused 'zone of another project' site a www.cdn.example
site a www.store.example
refused 'host name of another project' as b dns zone create store.example
site b www.cdn.example

photon dns domain grant cdn.example b
eventually prints 192.0.2.66 lookup a assets.a.example

# A conflict keeps serving until the operator settles it.
as b dns key create cdn.example updates --update > b.key
update one.cdn.example
photon dns domain grant cdn.example a
refused REFUSED update two.cdn.example
eventually has_warning 'photon dns zone assign cdn.example a'
prints 192.0.2.66 public www.cdn.example
photon dns zone assign cdn.example a
eventually fails has_warning 'zone cdn.example'
refused BADKEY update two.cdn.example
as b -o json dns zone list | jq -e 'length == 0'
photon -o json dns zone list --project a | jq -e 'length == 2'
photon dns domain revoke cdn.example

# Zones block the deletion of a project, and its grants end with it.
photon project create c
photon dns domain grant c.example c
photon dns zone create c.example --project c
refused c.example photon project delete c --yes
photon dns zone unassign c.example
photon project delete c --yes
photon -o json dns domain list | jq -e 'map(.domain) == ["a.example"]'
