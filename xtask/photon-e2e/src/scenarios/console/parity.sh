#!/bin/bash
# Two equal clouds of two nodes: forms change the first, and the commands that they show change its twin.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

join 2
namespace twin && cable twin 30
up_at twin --name n1 --address 192.168.1.30
namespace twin2 && cable twin2 31
up_at twin2 --name n2 --join "$(on twin token create --join | grep -o 'pcj_.*')"
for node in n1 twin; do
    eventually prints n2 on $node vm node list
    PHOTON_CONFIG=$PWD/$node.toml eventually disks_are_settled 2
done
browse parity
