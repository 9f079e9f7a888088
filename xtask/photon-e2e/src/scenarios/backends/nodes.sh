#!/bin/bash
# Nodes that join a cloud on ChainFire use it too, and all switch to FlareDB, even one that was down.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/resources.sh"

start n1 "$PHOTON" up --data n1 --metadata chainfire
create_all first
stop n1 TERM
refused 'photon migrate all' photon up --data n1 --metadata flaredb
start n1 "$PHOTON" up --data n1 --address 192.168.1.10
join 2
join 3
for node in n1 n2 n3; do uses chainfire $node; done
stop n3 TERM

# One migration is complete, and the migrator of another was killed.
for service in fiberlb prismnet; do
    "$PHOTON" migrate run $service &
    migrator=$!
    eventually prints moved photon migrate status $service
    kill_and_wait $migrator
done
photon migrate complete fiberlb
photon migrate all
uses flaredb n1
eventually uses flaredb n2
up_at n3
eventually uses flaredb n3
photon migrate all
has_only first
for address in 192.168.1.11 192.168.1.12; do
    eventually prints hostmaster dig "@$address" -p 5300 +short SOA first.test
done

for node in n3 n2 n1; do stop $node TERM; done
start n1 "$PHOTON" up --data n1 --metadata chainfire
uses flaredb n1
refused '' grep 'changed by hand' n1.log
prints first photon dns zone list
stop n1 TERM
