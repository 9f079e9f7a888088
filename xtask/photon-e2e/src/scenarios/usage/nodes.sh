#!/bin/bash
# An instance's history follows it through a move and a failover. A node that fails is named in the answer.
# shellcheck source=/dev/null
. "$(dirname "$0")/../replicas/writer.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/checks.sh"

export PLASMAVMC__NODE__FENCING_TIME_S=20
up
join 2 --voter
join 3 --voter
eventually prints n3 photon vm node list
eventually prints n3 photon lb node list
make_image
photon image import writer.raw --name writer
photon vm launch writer mover --memory 64M --no-network --machine n1
photon vm node cordon n1
photon vm launch writer survivor --memory 64M --no-network --recovers --machine n2

# first_write INSTANCE: prints the time of the first step with disk writes.
first_write() { photon -o json vm usage "$1" | jq -e 'map(select(.disk_written_bytes_per_s > 0))[0].unix_ms'; }
# has_step INSTANCE TIME
has_step() { holds "any(.unix_ms == $2 and .disk_written_bytes_per_s > 0)" vm usage "$1"; }
# has_file NODE INSTANCE
has_file() { test -e "$1/plasmavmc/usage/$(of "$2" .id).v1"; }
eventually first_write mover
eventually first_write survivor
mover_start=$(first_write mover)
survivor_start=$(first_write survivor)
holds 'map(.node) | sort == ["n1", "n2"]' vm top
holds 'length == 3' vm node top

# A balancer's requests are summed over the nodes.
mkdir www && touch www/index.html
at pc python3 -m http.server --directory www 8000 &> /dev/null &
eventually at pc curl -sf http://192.168.1.20:8000/
photon lb create web --listen 8080 --member 192.168.1.20:8000
send_requests 100 http://192.168.1.10:8080/
send_requests 200 http://192.168.1.11:8080/
eventually counts_requests 300 web

# The history moves with the instance, and leaves nothing behind.
photon vm move mover n3
eventually has_step mover "$mover_start"
eventually fails has_file n1 mover

# A node that hangs.
frozen=("$(pid_of n2 fiberlb)" "$(pid_of n2 plasmavmc)")
kill -STOP "${frozen[@]}"
warns 'node n2 does not answer, so its traffic is missing' lb usage web
warns 'node n2 does not answer, so its figures are missing' vm top
kill -CONT "${frozen[@]}"

# A new process copies the histories to the replicas' nodes at once, instead of within five minutes.
touch restarted
kill -TERM "$(pid_of n2 plasmavmc)"
eventually holds "any(.unix_ms == $survivor_start)" vm usage survivor
eventually test "n3/plasmavmc/usage/$(of survivor .id).v1" -nt restarted
eventually eval 'photon -o json vm volume list | jq -e "any(.copies == [\"n3\"])"'

# A node that dies.
end_all n2
warns 'node n2' vm usage survivor
has_step survivor "$survivor_start"
eventually of survivor '.machine == "n3" and .state == "RUNNING"'
eventually holds 'any(.name == "survivor" and .node == "n3" and .disk_written_bytes_per_s > 0)' vm top
has_step survivor "$survivor_start"
# The outage is a gap.
holds '(.[-1].unix_ms - .[0].unix_ms) / 10000 >= length' vm usage survivor
warns 'node n2 is down' lb usage web
counts_requests 100 web
warns 'node n2 is down' vm node usage n2

# A node that was stopped in an orderly way has no status record, but is still named.
up_at n2
eventually holds 'length > 0' vm node usage n2
eventually eval 'photon lb usage web 2>&1 | fails grep warning'
stop n2 TERM
eventually warns 'node n2 is down' lb usage web
