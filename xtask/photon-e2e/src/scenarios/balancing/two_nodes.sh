#!/bin/bash
# Members by host name, logs and statistics from two nodes, and a connection that outlives a reload.
# shellcheck source=/dev/null
. "$(dirname "$0")/site.sh"

resolves_to() { printf '%s app.example\n' "$@" > hosts; }
members_are() { holds "map(.address) == $1" --project shop member list web; }
resolves_to 192.168.1.20
mount --bind hosts /etc/hosts
up
join 2
tenant shop
eventually prints n2 photon lb machine list

photon lb create stream --listen 82/tcp --member 192.168.1.20:80
exec 3<> /dev/tcp/192.168.1.10/82
is_alive
reload
# Longer than an ordinary shutdown may take.
for _ in {1..13}; do sleep 1 && is_alive; done
refused 'before the last reload' photon lb member drain stream 192.168.1.20:80 --until-idle --idle-timeout-s 0
exec 3>&-
photon lb member drain stream 192.168.1.20:80 --until-idle --idle-timeout-s 60

refused 'can resolve' as shop lb create web --listen 80 --member missing.example:80
for address in 127.0.0.1 192.168.1.11; do
    resolves_to $address
    refused "$address is not accepted" as shop lb create web --listen 80 --member app.example:80
done
resolves_to 192.168.1.20
as shop lb create web --listen 80 --member App.Example.:80 --access-log
as shop lb logs web --follow > followed &
for node in 10 11; do prints 192.168.1.20 curl -sS http://192.168.1.$node/via-$node; done
eventually holds 'map(.node) == ["n1", "n2"]' --project shop logs web
holds '.[0].requests == 2' --project shop member stats web

# The project's limits also hold for later addresses, and a failed lookup removes nothing.
resolves_to 192.168.1.21 192.168.1.11 127.0.0.1
eventually members_are '["192.168.1.21"]'
eventually prints 192.168.1.21 get 80/
: > hosts
eventually grep -rq --include='fiberlb*.log' 'failed to lookup' n1
members_are '["192.168.1.21"]'
[[ $(grep -c via- followed) == 2 ]]
refused 'remove app.example:80' as shop lb member remove web 192.168.1.21:80
as shop lb member drain web app.example:80 --until-idle
as shop lb member remove web app.example:80
members_are '[]'
resolves_to 192.168.1.20 192.168.1.21
as shop lb member add web app.example:80
members_are '["192.168.1.20", "192.168.1.21"]'

# `photon up` has not replaced the new process in turn.
[[ $(grep -rh --include='fiberlb*.log' 'has taken over' n1 | wc -l) == 1 ]]
