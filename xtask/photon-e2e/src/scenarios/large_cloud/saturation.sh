#!/bin/bash
# S3 clients write small objects, which are stored in FlareDB, as fast as three nodes accept them.
# Meanwhile an instance with the shortest fencing time keeps running, and every DNS change succeeds within
# the default timeout of the CLI.
# shellcheck source=/dev/null
. "$(dirname "$0")/../replicas/writer.sh"

LOAD_SECONDS=40
CLIENTS_PER_NODE=256
export PLASMAVMC__NODE__FENCING_TIME_S=8
up
join 2 --voter
join 3 --voter
photon status --wait-s 120
eventually prints n3 photon vm node list
eventually disks_are_settled 3
make_image
photon image import writer.raw --name writer
photon vm launch writer leased --memory 64M --no-network --recovers --machine n2
instance=$(of leased .id)
guest_pid() { pgrep -f "^[^ ]*qemu-system.*$instance"; }
pid=$(guest_pid)

photon dns zone create example.org
photon storage bucket create bulk
photon storage policy public bulk
echo '{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bulk/*"}}' > policy.json
photon storage policy set bulk policy.json
# The keys repeat, so the bucket stays small however fast the host is.
cat > put.lua << 'END'
local body = string.rep("x", 8192)
local prefix
local count = 0
function init(arguments) prefix = "/bulk/" .. arguments[1] .. "-" end
function request()
    count = count + 1
    return wrk.format("PUT", prefix .. count % 2000, nil, body)
end
function done(summary) print("stored " .. summary.requests - summary.errors.status) end
END
# The clients use each node's plaintext port, which leaves more of the CPU for loading FlareDB.
S3=http://127.0.0.1:9000
for node in n1 n2 n3; do eventually at $node curl -fsS -X PUT -d ready $S3/bulk/ready; done

# The seconds that the commits of all LightningSTOR processes have waited for FlareDB.
commit_seconds() {
    local node
    for node in n1 n2 n3; do at $node curl -fsS http://127.0.0.1:7302/metrics; done |
        awk '$1 == "lightningstor_commit_seconds_sum" { sum += $2 } END { printf "%d\n", sum }'
}

commit_seconds_before=$(commit_seconds)
loads=()
for node in n1 n2 n3; do
    at $node wrk -t1 -c$CLIENTS_PER_NODE -d${LOAD_SECONDS}s --timeout 30s -s put.lua $S3 -- $node > wrk-$node.log &
    loads+=($!)
done
changes=0
slowest_ms=0
end=$((SECONDS + LOAD_SECONDS))
while ((SECONDS < end)); do
    changes=$((changes + 1))
    started_ms=$(date +%s%3N)
    "$PHOTON" dns record create example.org "host$changes" A 192.0.2.1
    elapsed_ms=$(($(date +%s%3N) - started_ms))
    slowest_ms=$((elapsed_ms > slowest_ms ? elapsed_ms : slowest_ms))
    WITHIN=10 eventually prints 192.0.2.1 dig @192.168.1.12 -p 5300 +short +time=1 "host$changes.example.org"
done
for load in "${loads[@]}"; do wait "$load"; done

# FlareDB is saturated if each process has, on average, more than one of its two commits waiting.
in_flight_tenths=$((($(commit_seconds) - commit_seconds_before) * 10 / LOAD_SECONDS))
((in_flight_tenths > 30)) || { echo "only $in_flight_tenths tenths of a commit were in flight: $(cat wrk-*.log)" >&2 && exit 1; }
stored=$(awk '$1 == "stored" { sum += $2 } END { print sum }' wrk-*.log)
((stored >= 3 * CLIENTS_PER_NODE)) || { echo "the clients stored only $stored objects: $(cat wrk-*.log)" >&2 && exit 1; }
# A guard kills its guest when the lease lapses.
[[ $(guest_pid) == "$pid" ]]
of leased '.machine == "n2" and .state == "RUNNING"'
echo "S3 clients stored $((stored / LOAD_SECONDS)) objects a second, with $((in_flight_tenths / 10)).$((in_flight_tenths % 10)) of 6 commits in flight" > notes
echo "meanwhile $changes DNS changes took at most $slowest_ms ms each" >> notes
