#!/bin/bash
# Forwarded ports and LAN networks in the console.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

photon net create public --subnet 10.9.0.0/24 --nat true
guest mail n1 default public 10.9.0.10
photon net group allow default all
browse publishing
