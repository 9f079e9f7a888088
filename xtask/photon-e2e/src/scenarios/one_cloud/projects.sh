#!/bin/bash
# Two projects have the same subnet, guest addresses and balancer address, on two hosts.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
serve pc 80
serve n1 8000
photon lb address-pool create lan --range 192.168.1.200-192.168.1.201 --interface eth0
declare -A port=([a]=8001 [b]=8002)
for p in a b; do
    tenant $p
    as $p net create shop --subnet 10.1.0.0/24
    guest $p-web n1 $p shop 10.1.0.10
    guest $p-client n2 $p shop 10.1.0.20
    as $p lb create outer --listen "${port[$p]}/tcp" --member 10.1.0.10:80@shop
    prints 'group allow default tcp:80' as $p lb show outer
    fails ask pc "192.168.1.10:${port[$p]}"
    as $p net group allow default tcp:80 --from hosts
    as $p lb create inner --subnet shop --address 10.1.0.100 --listen 80/tcp --member port:$p-web:80
done
for p in a b; do
    for way in "pc 192.168.1.10:${port[$p]}" "pc 192.168.1.11:${port[$p]}" "$p-client 10.1.0.100:80" "$p-web 10.1.0.100:80"; do
        eventually ask "${way% *}" "${way#* }"
        for _ in 1 2 3 4; do prints "$p-web sees" ask "${way% *}" "${way#* }"; done
    done
    prints "$p-web sees" as $p net connect $p-web 80 < /dev/null
done

# A guest cannot open a connection to the address by which its host reaches it.
fails ask a-web "$(ask pc 192.168.1.10:8001 | cut -d' ' -f3):8000"

# Nobody else answers at a project's address. Members in the LAN work as ever.
as a lb create own --address-pool lan --listen 8003/tcp --member 192.168.1.20:80
eventually prints 'pc sees' ask pc 192.168.1.200:8003
fails ask pc 192.168.1.200:8002

state() { photon -o json lb list && photon -o json net port list; }
before=$(state)
foreign_port=$(as a -o json net port list | jq -r '.[] | select(.name == "a-web").id')
foreign_subnet=$(as a -o json net subnet list | jq -r '.[0].id')
for member in 192.168.1.10:8000 192.168.1.11:8001 192.168.1.200:8003 169.254.128.1:80; do
    refused 'not accepted' as b lb create bad --listen 8009/tcp --member $member
done
refused 'no port' as b lb create bad --subnet shop --listen 80 --member "port:$foreign_port:80"
refused 'no subnet' as b lb create bad --listen 8009 --member "10.1.0.10:80@$foreign_subnet"
refused 'no subnet' as b lb create bad --listen 80 --subnet "$foreign_subnet"
refused 10.2.0.10 as b lb create bad --listen 8009 --member 10.2.0.10:80@shop
refused 10.1.0.10 as b lb create bad --listen 80 --subnet shop --address 10.1.0.10
photon dns zone create example.org
refused 'not in a zone of the project' as b lb create bad --listen 8009 --dns-name www.example.org
refused 'no port' as b net connect "$foreign_port" 80 < /dev/null
refused 'not changed' as b net defaults --networks false
[[ $(state) == "$before" ]]

# Nothing is left that would keep the network.
as a lb member remove inner port:a-web:80
for name in inner outer; do as a lb delete $name --cascade --yes; done
for name in a-web a-client; do photon net port delete $name --project a --yes; done
as a net delete shop --yes
prints 'b-web sees' ask b-client 10.1.0.100:80
