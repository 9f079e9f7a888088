#!/bin/bash
# A node that runs in the foreground is purged without a trace.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

up
create_network
refused 'holds no node' photon uninstall --data . --purge --yes
refused 'Pass --yes' photon uninstall --data n1 --purge < /dev/null
prints "delete $(realpath n1/pki)" cat refusal.log
photon net show shop

photon uninstall --data n1 --purge --yes
is_restored
fails ls n1
fails grep local n1.toml
