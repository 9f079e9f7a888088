#!/bin/bash
# Usage: [SEED=N] standalone.sh full_nodes|repairs|conversion|equal_nodes|maintenance
# Runs one scenario in private namespaces, and keeps its logs if it fails. Needs root, boto3, and `photon` on PATH.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")")
PHOTON=$(realpath "$(command -v photon)")
export PHOTON PYTHON=python3 CASE=$1 SEED=${SEED:-1}
script=$scripts/$CASE.sh
[[ -e $script ]] || script=$scripts/case.sh

dir=$(mktemp -d)
cd "$dir"
echo "logs: $dir"
# shellcheck disable=SC2016 # For the inner shell.
HOME=$dir unshare --net --mount --pid --kill-child --mount-proc bash -ec '
    ip link set lo up
    mount -t bpf bpf /sys/fs/bpf
    mkdir -p /run/netns
    mount -t tmpfs none /run/netns
    bash "$0" &
    wait $!' "$script"
rm -rf "$dir"
