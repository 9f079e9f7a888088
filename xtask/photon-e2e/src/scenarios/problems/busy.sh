#!/bin/bash
# Three healthy voters list no problem of the rehearsals, probes or predictions during ten minutes of heavy load, a
# maintenance and a restart.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/rounds.sh"

kinds='"node-loss", "site-node", "restart", "qemu", "inodes", "volume-missing", "link", "overlay", "large-packets",
    "packet-loss", "replica-ports", "address-conflict", "gateway", "resolver", "backup-space"'
# repeat COMMAND...: in the background, until the file `done` exists.
repeat() {
    (until [[ -e 'done' ]]; do "$@" &>> load.log || true; done) &
    workers+=($!)
}
watch_problems() {
    on n1 -o json doctor | jq -c '.[]' >> listed.jsonl
    sleep 2
}
burn() { timeout 5 sha256sum /dev/zero; }
cycle_instance() {
    photon vm launch writer brief --memory 64M --recovers
    photon vm delete brief --yes
}
is_protected() { of web '.state == "RUNNING" and .reason == ""'; }
# load_until SECONDS: the duration is what this scenario is about.
load_until() { while ((SECONDS - began < $1)); do sleep 1; done; }

[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
export WITHIN=240
at router dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/#/ --listen-address 192.168.1.1 --bind-interfaces
serve pc 80
up
join 2 --voter
join 3 --voter
import_writer
photon vm launch writer web --memory 64M --recovers --node n2 --shutdown-timeout 1s
photon lb address-pool create office --range 192.168.1.200-192.168.1.200
photon lb create shop --address-pool office --listen 80 --member 192.168.1.20:80
photon storage bucket create files
head -c 16M /dev/urandom > object
settle
add_channels

began=$SECONDS
workers=()
repeat watch_problems
repeat burn
repeat burn
repeat photon storage object put object files/object
repeat ask far 192.168.1.200:80
repeat cycle_instance
load_until 120
eventually photon node maintenance n2
stop n2 TERM
end_all n2
load_until 240
up_at n2
eventually photon node maintenance n2 --cancel
load_until 400
stop n3 TERM
up_at n3
load_until 600
touch 'done'
wait "${workers[@]}"

eventually is_protected
prints maintenance cat listed.jsonl
jq -c "select(.check | IN($kinds))" listed.jsonl | fails grep .
jq -c "select(.kind | IN($kinds))" webhook.jsonl | fails grep .
