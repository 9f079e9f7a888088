#!/bin/bash
# After 1 % of 500 MiB has changed, a backup reads and writes at most 3 %. Both backups fit into 256 MiB.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

total=$((500 << 20))
start n1 "$PHOTON" up --data n1
photon storage bucket create files
mkdir small
head -c 200M /dev/urandom | split --bytes 1M --numeric-suffixes --suffix-length 3 - small/
photon storage object put small/* files/
put_random files large 300M
rm -r small large
add_target nas repository

measured_backup() { python3 "$(dirname "$0")/peak_memory.py" "$PHOTON" backup create nas --data n1; }
loopback_bytes() { ip -json -statistics link show lo | jq '.[0].stats64.tx.bytes'; }
first_mib=$(measured_backup)
(($(du -sb repository/data | cut -f1) > total))

for name in 003 050 101 150 199; do
    put_random files $name 1M
done
touch changed
before=$(loopback_bytes)
second_mib=$(measured_backup)
traffic=$(($(loopback_bytes) - before))
written=$(find repository -type f -newer changed -printf '%s\n' | jq -s add)
echo "of $total bytes, the second backup wrote $written, with $traffic of traffic in the cloud" | tee -a notes
echo "peak memory: $first_mib MiB, then $second_mib MiB" | tee -a notes
((written >= total / 100 && written <= total * 3 / 100 && traffic <= total * 3 / 100))
((first_mib <= 256 && second_mib <= 256))
backup verify nas
stop n1 TERM
