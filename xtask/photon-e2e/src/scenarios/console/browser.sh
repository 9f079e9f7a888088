# shellcheck shell=bash
# Starts a cloud, and runs photon-console's browser tests on another computer of the mock LAN.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# shellcheck disable=SC2154 # pids is common.sh's.
browse() { SUPERVISOR=${pids[n1]} at pc node --test-reporter=spec "console/browser-tests/$1.js" >&2; }

up
prints https://192.168.1.10:7280 cat n1.log
