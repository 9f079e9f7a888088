#!/bin/bash
# Replicas leave a drained node and the node of another group member. The instances then survive their node.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

replica_of() { photon -o json vm volume show "$(of "$1" '.volumes[0].volume_id')" | jq -er '.copies[0]'; }
has_replica_on() { [[ $(replica_of "$1") == "$2" ]] && of "$1" '.state == "RUNNING" and .reason == ""'; }
doctor() { photon doctor 2>&1 || true; }
launch() { photon vm launch writer "$1" --memory 64M --no-network "${@:2}"; }

up
for n in 2 3; do join $n; done
eventually disks_are_settled 3
import_writer
photon vm group create pair --rule apart
photon vm node cordon n1
launch a --recovers --group pair --node n3
launch single --recovers --node n2
eventually has_replica_on a n2
eventually has_replica_on single n3
eventually prints '64 MiB for failover' photon vm node list

echo 'The storage daemon is confined too.' >&2
daemon=$(pgrep -nf '^[^ ]*qemu-storage-daemon')
fails grep -q eth0 "/proc/$daemon/net/dev"
[[ -d /proc/$daemon/root/usr && ! -e /proc/$daemon/root/etc/passwd ]]
grep -qx 'Seccomp:.2' "/proc/$daemon/status"

echo 'Another member of the group takes the only node that could stand by.' >&2
launch b --group pair --node n2
eventually prints 'n2 has an instance of the group already' of a .reason
eventually prints 'unprotected instances cannot fail over: a (' doctor
[[ $(replica_of a) == n2 ]]
photon vm node uncordon n1
eventually has_replica_on a n1
eventually fails test -e "n2/plasmavmc/volumes/$(of a '.volumes[0].volume_id').qcow2"
photon vm delete b

echo 'A drain returns once the replicas have left too.' >&2
photon vm node drain n2
[[ $(of single .machine) == n3 && $(replica_of single) == n1 ]]
eventually fails prints 'cannot fail over' doctor

end_all n2
end_all n3
for instance in a single; do
    WITHIN=180 eventually of $instance '.machine == "n1" and .state == "RUNNING"'
    eventually prints W photon vm log $instance
done
