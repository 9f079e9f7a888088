#!/bin/bash
# RocksDB has one CRC code for CPUs with PCLMULQDQ, and one for the others. Each replays a log that the other wrote.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

for cpu in qemu64 kvm64; do
    emulate $cpu
    refused 'needs an x86-64-v2 CPU, and this one lacks SSSE3, SSE4.1, SSE4.2, POPCNT' photon --version
done
use_host_cpu

example=$(dirname "$0")/../../../../../examples/standalone
ln -s "$PHOTON" flashdns
PATH=$(dirname "$PHOTON"):$PATH sh "$example/init.sh"
PHOTON_CONFIG=dns.toml photon context set dns --flashdns-endpoint https://127.0.0.1:8201 \
    --ca .flashdns/pki/ca.crt --token-file .flashdns/pki/admin.token

serve() {
    spawn dns ./flashdns serve --config "$example/flashdns.toml"
    use_host_cpu
    eventually photon dns zone list
}
# PCLMULQDQ is used only for more than 216 bytes.
long_text() { printf '%s%0240d' "$1" 0; }
write() { photon dns record create example.org "$1" TXT "\"$(long_text "$1")\""; }
has_record() { prints "$(long_text "$1")" photon dns zone export example.org; }

use_oldest_cpu
serve
is_emulated dns
photon dns zone create example.org
write oldest
stop dns KILL

serve
has_record oldest
write host
stop dns KILL

use_oldest_cpu
serve
is_emulated dns
has_record oldest
has_record host
stop dns TERM
