#!/bin/bash
# One `photon doctor` finds what a single node would fail at, and changes nothing. Its advice saves a deleted disk.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

files() { find n1/{config,pki,plasmavmc/volumes} -type f ! -name .probe -printf '%p %i %T@ %m\n' | sort; }
# found KIND
found() { jq -r --arg kind "$1" '.[] | select(.check == $kind) | "\(.subject): \(.found); \(.fix)"' doctor.json; }
has_written() { prints W photon vm logs ledger; }

echo 'correct horse' > passphrase
at router nft 'add table arp seen; add chain arp seen in { type filter hook input priority 0; }; add rule arp seen in counter'
start n1 "$PHOTON" up --data n1
import_writer
photon vm launch writer ledger --memory 64M --no-network
eventually has_written
prints 'would not outlive the cloud' eval "photon backup target add nas '$PWD/nas' --passphrase-file passphrase --data n1 2>&1"
photon backup schedule nas --only metadata --data n1
disk=$(echo n1/plasmavmc/volumes/*.qcow2)
rm "$disk"
echo 'listen = ' >> n1/config/flashdns.toml
files > before

fails photon -o json doctor > doctor.json 2> last_line
prints 'flashdns would not start again' found restart
prints 'only the running instance ledger still has its data' found volume-missing
prints 'photon vm restart ledger' found volume-missing
prints 'on the same drive as' found backup
jq -e 'all(.check != "node-loss")' doctor.json
grep -E 'found 2 errors and [0-9] warnings' last_line
files | diff before - >&2
# Without an address, the node has asked the LAN nothing.
prints 'packets 0 ' at router nft list table arp seen

# Like a restart, but the guest does not repeat its write.
photon vm stop ledger
qemu-img check "$disk"
qemu-img map --output json "$disk" | jq -e '.[0].depth == 0'
photon vm start ledger
photon vm stop ledger --now
stop n1 TERM
