#!/bin/bash
# A cloud of plain `photon up` grows to three voters. A laptop that logged in before goes on when the first node dies.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

start n1 "$PHOTON" up --data n1
mkdir objects && for n in {1..8}; do head -c $((n * n * 3000)) /dev/urandom > "objects/$n"; done
photon dns zone create example.org
photon storage bucket create kept
photon storage object put --recursive objects kept/
photon image import guest/disk.qcow2 --name small
photon vm launch small web --memory 128M
eventually photon vm exec web -- true

photon down --data n1
start n1 "$PHOTON" up --data n1 --address 192.168.1.10
eventually photon vm exec web -- ping -c1 198.51.100.7
read -ra line < <(photon login --print)
as laptop "${line[@]:1}"
token=$(join_token --voter --uses 2)
for n in 2 3; do namespace n$n && cable n$n $((9 + n)); done

# A node that cannot be reached spends no token.
block() { at "$1" nft "add table inet test; add chain inet test input { type filter hook input priority 0; }; add rule inet test input $2 drop"; }
block n2 'tcp dport 7001'
refused 'TCP port 7001' on n2 up --data n2 --name n2 --join "$token"
at n2 nft delete table inet test
for node in n2 n3; do spawn_at $node --name $node --join "$token"; done
for node in n2 n3; do is_up $node; done
eventually prints 'tolerates 1 failure' eval 'photon status 2>&1'
eventually disks_are_settled 3
eventually photon storage doctor

refused 'node maintenance' photon node drain node-1
omits maintenance photon node list
as laptop node maintenance node-1
prints maintenance as laptop node list
omits node-1 photon vm list
as laptop node maintenance node-1 --cancel

eventually prints n3 as laptop status
as laptop doctor
node=$(photon -o json vm list | jq -r '.[0].machine')
block "$node" 'ip saddr 192.168.1.10 udp dport 4789'
eventually refused 'packets do not pass between this node and' as laptop doctor
at "$node" nft delete table inet test

stop n1 KILL
at router ip link set to-n1 down
eventually as laptop dns record create example.org www A 192.0.2.1
prints down as laptop node list
eventually as laptop vm exec web -- true
refused 'no quorum' as laptop node maintenance n2
as laptop storage key create > aws.config
aws() { at pc env -i AWS_CONFIG_FILE=aws.config AWS_EC2_METADATA_DISABLED=true venv/bin/aws --profile photon "$@"; }
aws s3 sync s3://kept/objects fetched
diff -r objects fetched
aws s3 cp objects/8 s3://kept/after
prints InstanceId aws ec2 describe-instances

# It is removed, and joins again with its old folder.
as laptop node remove node-1
at router ip link set to-n1 up
start n1 "$PHOTON" up --data n1 --join "$(as laptop token create --join --voter | grep -o 'pcj_.*')"
eventually prints 'tolerates 1 failure' eval 'photon status 2>&1'
photon node drain node-1 --cancel
eventually disks_are_settled 3
