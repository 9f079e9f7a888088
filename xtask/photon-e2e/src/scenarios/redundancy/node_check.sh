#!/bin/bash
# `photon node check`, the tolerance, maintenance, drain and removal give the same answers.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

status() { photon status 2>&1; }
# predicts KIND OUTCOME NODE...: also checks the exit code.
predicts() {
    local is_safe=true
    photon -o json node check "${@:3}" > check.json || is_safe=false
    [[ -s check.json ]] || return
    jq -e --arg kind "$1" --arg outcome "$2" \
        "., .is_safe == $is_safe and any(.kinds[]; .kind == \$kind and .outcome == \$outcome)" check.json >&2
}
# create_zone ZONE PROJECT ADDRESS...: the addresses are those of its name server.
create_zone() {
    photon dns zone create "$1" --project "$2" --name-server "ns.$1"
    photon dns record create "$1" ns A "${@:3}"
}

up
predicts quorum lost n1
join 2 --voter
join 3 --voter
join 4
eventually disks_are_settled 4
head -c 1M /dev/urandom > object
photon storage bucket create files
photon storage object put object files/object
eventually prints 'the cloud tolerates 1 failure' status
photon node check N2
photon node check 3
predicts quorum unavailable n2,n3
predicts objects unavailable n2 n3
refused n9 photon node check n9
tenant shop
refused 'may not' as shop node check n2

echo 'A service that does not answer is unknown.'
mapfile -t balancers < <(for node in n1 n2 n3 n4; do process $node '^[^ ]*fiberlb'; done)
kill -STOP "${balancers[@]}"
predicts sites unknown n2
jq -e '.is_safe | not' check.json
kill -CONT "${balancers[@]}"
eventually photon node check n2

echo "Maintenance warns of another project's resources, and stops at the operator's."
create_zone theirs.test shop 192.168.1.12 192.168.1.13
eventually predicts zones unavailable n3 n4
photon node maintenance n4
eventually prints 'tolerates no failure; without n3 and n4, zone shop/theirs.test' status
prints 'can be switched off' photon node maintenance n3 2> remarks.log
prints 'warning: without n3, zone shop/theirs.test' cat remarks.log
predicts quorum unavailable n2
jq -e '.absent_nodes == ["n3", "n4"]' check.json
create_zone ours.test default 192.168.1.12 192.168.1.13
refused 'do not switch n3 off' photon node maintenance n3
prints ours.test cat refusal.log
for node in n3 n4; do photon node maintenance $node --cancel; done

echo 'An instance without failover is named, but does not lower the tolerance.'
import_writer
photon vm launch writer pet --memory 64M --no-network --node n4
eventually predicts instances lost n4
prints 'the cloud tolerates 1 failure, except for' status

echo 'A drain and a removal name what they leave behind.'
create_zone single.test default 192.168.1.12
prints 'n3 is empty' photon node drain n3 2> remarks.log
prints single.test cat remarks.log
photon node drain n3 --cancel
photon node remove n4 --yes 2> remarks.log
prints 'without n4, instance default/pet: lost' cat remarks.log
