#!/bin/bash
# Entries outlast a killed process, a restore, a full disk, the loss of their node and the loss of quorum.
# shellcheck source=/dev/null disable=SC2154 # pids is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"

# pid_of SERVICE: its process on n1.
pid_of() { pgrep -P "${pids[n1]}" -x "$1"; }
# delete_network ADDRESS NAME [CURL_OPTIONS]
delete_network() {
    at pc curl -sS --cacert n1/pki/ca.crt -H "Authorization: Bearer $(cat n1/pki/admin.token)" "${@:3}" \
        -H 'photon-forwarded-for: 203.0.113.9' --json "{\"network\": \"$2\"}" \
        "https://$1:7204/photon.prismnet.v1.Networks/DeleteNetwork"
}
# has_entry WORD FILTER [NODE]
has_entry() { on "${3:-n1}" -o json audit "$1" | jq -e "any($2)"; }
lose() { stop "$1" KILL && end_all "$1"; }

up
tenant shop
echo "correct horse battery staple" > passphrase
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
backup=$(photon -o json backup create backups --data n1 | jq -r .location)

echo 'An acknowledged change outlasts a kill, also of the collector.' >&2
collector=$(pid_of photon-join)
kill -STOP "$collector"
as shop lb create web --listen 8080 --member 192.168.1.20:80 --check none
as shop lb delete web --cascade --yes
kill_and_wait "$(pid_of fiberlb)" "$collector"
eventually has_entry DeleteLoadBalancer '.user == "shop" and .address == "192.168.1.20" and .outcome == "ok"'
eventually prints DeleteLoadBalancer as shop audit
refused 'no project' as shop audit --project default
as shop -o json audit --all | jq -e 'all(.project == "shop" and .node == "")'

echo 'Without FlareDB, a cancelled call and one whose process dies have an unknown outcome.' >&2
database=$(pid_of flaredb)
kill -STOP "$database"
fails delete_network 192.168.1.10 cancelled --max-time 1
eventually has_entry network=cancelled '.outcome == "unknown" and .code == "canceled" and .address == "192.168.1.20"'
delete_network 192.168.1.10 interrupted &
eventually grep -rq network=interrupted n1/prismnet/audit
kill_and_wait "$(pid_of prismnet)"
fails wait $!
has_entry network=interrupted '.outcome == "unknown" and .code == ""'
kill -CONT "$database"
eventually photon net list

echo 'A restore leaves the log alone.' >&2
photon net create after-backup
photon restore "$backup" --data n1 --yes
eventually photon net list
omits after-backup photon net list
stop n1 TERM
rm -r n1/prismnet/audit/*
up
has_entry name=after-backup '.action == "CreateNetwork"'

echo 'On a full disk, changes continue, the operator is warned, and the entries are written later.' >&2
mount -t tmpfs -o size=64k none n1/prismnet/audit
fails dd if=/dev/zero of=n1/prismnet/audit/filler status=none
kill_and_wait "$(pid_of prismnet)"
eventually photon net create on-full-disk
eventually prints 'audit entries cannot be written' eval 'photon doctor 2>&1 || true'
rm n1/prismnet/audit/filler
eventually has_entry name=on-full-disk '.outcome == "ok"'

echo "A worker's entries reach the voter, and a later voter gets them after the worker is lost." >&2
join 2
delete_network 192.168.1.11 on-worker
eventually has_entry network=on-worker '.node == "n2"'
has_entry name=n2 '.action == "Join" and .outcome == "ok"'
lose n2
eventually prints 'entries of n2 may be missing' eval 'photon audit 2>&1'
join 3 --voter
eventually has_entry network=on-worker '.node == "n2"' n3
at router ip link set to-n1 down
eventually has_entry name=after-backup '.node == "n1"' n3
