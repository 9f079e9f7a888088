#!/usr/bin/env bash
# A FlareDB cluster of this version and the release in ./release.
# Every step runs twice, with the versions' roles swapped.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/common.sh"
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

old=$PWD/release/bin/flaredb
new=$(dirname "$PHOTON")/flaredb
programs=([1]="$old" [2]="$new" [3]="$new" [4]="$new" [5]="$old")
records=0
export FLAREDB_CA=$PWD/pki/ca.crt FLAREDB_TOKEN_FILE=$PWD/pki/admin.token FLAREDB_OUTPUT=json

url() { echo "https://127.0.1.$1:7001"; }
# db NODE ARGUMENTS...
db() { "$new" --endpoints "$(url "$1")" "${@:2}"; }
# admin NODE PATH
admin() { curl -fsS -m 5 "http://127.0.1.$1:7101/$2"; }
# status NODE FILTER: applies a jq filter to the node's status. The command itself fails while any member is down.
status() { { db "$1" --timeout-s 2 status 2> /dev/null || true; } | jq -se "flatten | map(select(.id == $1))[0] | $2"; }

# configure NODE INITIAL_MEMBERS
configure() {
    "$PHOTON" pki issue --dir pki --service flaredb --node "$1" --address "127.0.1.$1"
    cat > "node-$1.toml" << END
[server]
listen = "127.0.1.$1:7001"
admin_listen = "127.0.1.$1:7101"
[tls]
cert = "$PWD/pki/flaredb-$1.crt"
key = "$PWD/pki/flaredb-$1.key"
ca = "$FLAREDB_CA"
[auth]
cluster = "mixed"
tokens_file = "$PWD/pki/tokens.toml"
[node]
id = $1
endpoint = "$(url "$1")"
data_dir = "$PWD/data-$1"
[cluster]
id = "mixed"
initial_members = [$2]
[storage]
log_entries_kept = 2
checkpoint_interval_ms = 500
END
}

serve() {
    env -u FLAREDB_CA -u FLAREDB_TOKEN_FILE -u FLAREDB_OUTPUT "${programs[$1]}" serve --config "node-$1.toml" >> "node-$1.log" 2>&1 &
    pids[$1]=$!
}

write() {
    records=$((records + 1))
    db "$1" put notes "key-$records" value
}

# Every running node must serve every acknowledged record.
verify() {
    local node
    for node in "${!pids[@]}"; do
        eventually admin "$node" readyz
        db "$node" scan notes | jq -se "flatten | length == $records"
    done
}

transfer_to() {
    db "$1" member transfer-leader "$1"
    status "$1" '.role == "leader"'
    write "$1"
}

# check_transfer FROM TO. Without node 3, the leader itself must vote for its successor despite its lease.
check_transfer() {
    local term
    transfer_to "$1"
    term=$(status "$1" .term)
    stop 3 KILL
    transfer_to "$2"
    status "$2" ".term == $term + 1"
    serve 3
    verify
}

# check_election WINNER VOTER. The voter misses a write, so it cannot win.
check_election() {
    transfer_to 3
    stop "$2" KILL
    write 3
    stop 3 KILL
    serve "$2"
    eventually status "$1" '.role == "leader"'
    write "$1"
    serve 3
    verify
}

# check_snapshot LEADER FOLLOWER. The follower's disk is replaced, so its log reverts under a running leader.
check_snapshot() {
    local term
    transfer_to "$1"
    verify
    eventually status "$1" '.purged_index > 0'
    term=$(status "$1" .term)
    stop "$2" KILL
    rm -r "data-$2"
    serve "$2"
    verify
    admin "$2" metrics | grep -E 'raft_snapshots_installed_total [1-9]'
    status "$1" ".role == \"leader\" and .term == $term"
}

# check_membership LEADER NEW_NODE
check_membership() {
    transfer_to "$1"
    configure "$2" ''
    serve "$2"
    eventually admin "$2" metrics
    db "$1" member add "$2" "$(url "$2")" | jq -e "any(.id == $2 and .role == \"voter\")"
    # Three of four voters remain, so this write needs the new one.
    stop 3 KILL
    write "$1"
    serve 3
    verify
    db "$1" member remove "$2" | jq -e 'map(.id) == [1, 2, 3]'
    stop "$2" KILL
    write "$1"
    verify
}

"$PHOTON" pki init --dir pki --cluster mixed
"$PHOTON" pki token --dir pki --name admin --role admin
members=$(for node in 1 2 3; do printf '{ id = %s, endpoint = "%s" },' $node "$(url $node)"; done)
for node in 1 2 3; do configure $node "$members"; done
for node in 1 2 3; do serve $node; done
for node in 1 2 3; do eventually admin $node readyz; done
db 1 namespace create notes
# Snapshots get several chunks, which only this version would compress.
db 1 namespace create ballast
for key in {1..30}; do db 1 put ballast "$key" "$(printf '%0100000d' "$key")"; done

for check in check_transfer check_election check_snapshot; do
    $check 1 2
    $check 2 1
done

# A follower of this version forwards a generated client's write to a leader of the release.
transfer_to 1
curl -fsS -m 30 --cacert "$FLAREDB_CA" -H "Authorization: Bearer $(cat "$FLAREDB_TOKEN_FILE")" -H 'Content-Type: application/json' \
    -d '{"namespace": "notes", "writes": [{"key": "Y3VybA==", "put": "MQ=="}]}' "$(url 2)/photon.flaredb.v1.KvCas/Commit"
records=$((records + 1))
verify

# The release's client has only a token and its user agent. It needs the bare details to follow a redirect, to
# tell a quota from an overload that is worth retrying, and to describe a lost revision in its own words.
old_client() { timeout 60 "$old" --endpoints "$(url 3)" "$@" 2>&1; }
transfer_to 2
old_client namespace create small --keys-max 1
old_client put small first value
{ old_client put small second value || true; } | grep '^error: namespace "small" is at its quota'
{ old_client watch small --from 99 || true; } | grep 'read anew'
old_client member transfer-leader 3
status 3 '.role == "leader"'

check_membership 1 4
check_membership 2 5
echo "both versions serve all $records records" > notes
