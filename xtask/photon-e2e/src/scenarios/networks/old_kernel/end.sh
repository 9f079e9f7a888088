# shellcheck shell=sh
# Ends what begin.sh has begun, and says what has passed. Fails if anything was lost.
touch /stop
while [ ! -e /over ]; do usleep 100000; done
for number in $(seq 20); do cmp "/sent-$number" "/heard-$number"; done
# On a busy machine, ping does not get to read all answers. The kernel has counted them.
counted() {
    # shellcheck disable=SC2016 # Another program expands it.
    nsenter -n/run/netns/port-1-10 awk -v name="$1" '
        $1 == "Icmp:" && !place { for (i = 2; i <= NF; i++) if ($i == name) place = i; next }
        $1 == "Icmp:" { print $place }' /proc/net/snmp
}
sent=$(counted OutEchos) answered=$(counted InEchoReps)
echo "$answered of $sent pings, and $(cat /heard-* | wc -l) lines on 20 connections"
[ "$sent" -gt 1000 ]
[ "$answered" = "$sent" ]
