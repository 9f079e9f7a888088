#!/bin/bash
# A guest writes while its replica's node is killed, frozen and cut off. Then its own node is killed.
# shellcheck source=/dev/null disable=SC2034 # writer.sh reads the variables.
. "$(dirname "$0")/writer.sh"

export PLASMAVMC__NODE__FENCING_TIME_S=20
primary=n2
replica=n3
up
join 2 --voter
join 3 --voter
eventually prints n3 photon vm node list
photon vm node cordon n1
launch_writer
# The replica must stay although another node could take it.
photon vm node uncordon n1

stamp_lines() { while read -r _; do echo "$EPOCHREALTIME"; done; }
tail -n0 -f "$(console)" | stamp_lines >> writes &

# survives FAULT COMMAND...
survives() {
    : > writes
    keeps_writing
    "${@:2}"
    keeps_writing
    eventually has_copies ''
    awk -v fault="$1" 'NR > 1 && $1 - last > most { most = $1 - last } { last = $1 } END { printf "%d %s\n", most * 1000, fault }' writes >> delays
    echo "$1: $(longest_wait < writes)" >> notes
}
signal_node() { node_pids "$1" | xargs kill "-$2" || true; }
set_link() { at router ip link set "to-$1" "$2"; }
# TCP acknowledges the request before the link fails.
cut_off_mid_write() {
    kill -STOP "$(process n3 '^[^ ]*qemu-storage-daemon')"
    eventually eval "at n3 ss -Htnp | grep -E '^ESTAB +[1-9].*qemu'"
    set_link n3 down
}

survives 'node killed' end_all n3
eventually prints 'node n3 is down' of writer .reason
up_at n3
has_caught_up 'the kill'

survives 'node frozen' signal_node n3 STOP
signal_node n3 CONT
has_caught_up 'the freeze'

survives 'node cut off' cut_off_mid_write
set_link n3 up
has_caught_up 'the partition'

signal_node n2 STOP
end_all n2
before=$(acknowledged)
(($(stored "$(file_at n3)") >= before))
eventually of writer '.machine == "n3" and .state == "RUNNING"'
primary=n3
keeps_writing
# The guest would have filled any gap first.
total=$((before + $(acknowledged)))
(($(stored "$(file_at n3)") >= total))
eventually has_copies n1
echo "all $before flushed blocks survived the failover" >> notes
