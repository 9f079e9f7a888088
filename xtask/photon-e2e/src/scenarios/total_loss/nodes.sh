#!/bin/bash
# Two voters and a worker are lost. One host with another address and name replaces them, and is joined again.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/data.sh"

up
join 2 --voter
join 3
eventually disks_are_settled 3
photon pki issue --dir n1/pki --user ada
photon pki issue --dir n2/pki --user bob
cp n?/pki/user-* .
# is_admitted USER ADDRESS
is_admitted() { etcdctl --endpoints "https://$2:2379" --cacert n1/pki/ca.crt --cert "user-$1.crt" --key "user-$1.key" get key; }
eventually is_admitted bob 192.168.1.10
back_up n1 5000000
stop n1 TERM
for node in n2 n3; do
    stop $node KILL
    end_all $node
done
rm -r n1 n2 n3
ip address flush dev eth0
ip address add 192.168.1.30/24 dev eth0

refused 'choose one with --address' photon restore repository --data n1
restore=(photon restore repository --data n1 --address 192.168.1.30 --name replacement)
"${restore[@]}" --dry-run --workers keep 2> plan
prints 'worker n3 stays' cat plan
[[ -z $(ls n1) ]]
"${restore[@]}"
start n1 "$PHOTON" up --data n1
is_restored 192.168.1.30
is_admitted ada 192.168.1.30
is_admitted bob 192.168.1.30
test ! -e n1/pki/user-ada.key
rm n1/pki/user-ada.crt n1/pki/user-bob@n2.sha256
eventually fails is_admitted ada 192.168.1.30
eventually fails is_admitted bob 192.168.1.30
prints "['replacement']" field '[row["name"] for row in it]' node list
eventually disks_are_settled 1
photon storage doctor --data
eventually photon status
photon backup create local --data n1
join 4
eventually disks_are_settled 2
has files/large large
