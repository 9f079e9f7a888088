#!/bin/bash
# Work in another service is finished after both services have crashed, and an interrupted creation can be repeated.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

create_balancer() { as shop lb create db --listen 5432/tcp --subnet shop --address 10.1.0.5; }
launch() { as shop vm launch blank web --memory 64M --no-key --network shop,address=10.1.0.10 --network shop --network shop; }
crash_both() { crash "$1" && crash "$2" && eventually photon status; }

create_balancer
kill -STOP "$(pid_of prismnet)"
as shop lb delete db --cascade --no-wait
crash_both fiberlb prismnet
eventually has_none true net port list
create_balancer
as shop lb delete db --cascade

# The request for the first port waits in PrismNET's socket, and is served after PlasmaVMC has died.
has_unread_request() { ss -Htn state established 'sport = :7204' | awk '$1 > 200 { found = 1 } END { exit !found }'; }
prismnet=$(pid_of prismnet)
kill -STOP "$prismnet"
launch &> launch.log &
client=$!
eventually has_unread_request
mapfile -t clients < <(children_of $client)
kill_and_wait "${clients[@]}"
crash plasmavmc
kill -CONT "$prismnet"
eventually photon status
launch
prints 10.1.0.10 as shop vm list
has_three_ports() { (($(count true net port list) == 3)); }
eventually has_three_ports

kill -STOP "$(pid_of prismnet)"
as shop vm delete web --no-wait
crash_both plasmavmc prismnet
eventually has_none true net port list

prints /disk image_data
kill -STOP "$(pid_of lightningstor)"
as shop image delete blank
crash_both plasmavmc lightningstor
eventually has_no_image_data
