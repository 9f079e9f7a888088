#!/bin/bash
# On a node whose database refuses writes for lack of space, everything that frees space works.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

mkdir n1
mount -t tmpfs -o size=8g,mode=755 node n1
up
import_writer
photon vm volume create data --size 1M --deletion-protection
photon vm launch writer web --memory 64M --volume data --deletion-protection
photon vm snapshot create web old
is_ready() { photon -o json vm snapshot list | jq -e '.[0].state == "READY"'; }
eventually is_ready
fallocate -l $(($(df --output=avail -B1 n1 | tail -1) - (40 << 20))) n1/filler
is_full() { refused 'delete something' photon vm group create "group-$RANDOM" --rule apart; }
eventually is_full

photon vm stop web --now
of web '.state == "OFF"'
photon vm snapshot delete old
photon vm volume detach data
photon vm volume update data --deletion-protection false
photon vm volume delete data
photon vm update web --deletion-protection false
photon vm delete web
photon image delete writer
photon -o json vm list | jq -e 'length == 0'
is_full
