#!/bin/bash
# PlasmaVMC adopts a guest of 0.3.0, whose QEMU is not confined, and manages it without a restart. The release
# is built without the other services, so PrismNET and PlasmaVMC run alone, with embedded stores.
# shellcheck source=/dev/null disable=SC2016 # The guest expands its own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

# configure SERVICE PORT
configure() {
    cat > "$1.conf" << END
data_dir = "$PWD/$1"
server.listen = "0.0.0.0:$2"
server.request_timeout_ms = 60000
tls = { cert = "$PWD/n1/pki/$1-1.crt", key = "$PWD/n1/pki/$1-1.key", ca = "$PWD/n1/pki/ca.crt" }
auth = { cluster = "photon", tokens_file = "$PWD/n1/pki/tokens.toml" }
metadata = { backend = "embedded", data_dir = "$PWD/$1/metadata" }
node.name = "n1"
END
}
# serve_from DIR SERVICE
serve_from() { spawn "$2" "$1/$2" serve --config "$2.conf" && export PHOTON_CONFIG=$PWD/alone.toml; }
is_confined() { [[ $(readlink "/proc/$(qemu_of web)/ns/net") != "$(readlink /proc/self/ns/net)" ]]; }
boot_id() { inside web 'cat /proc/sys/kernel/random/boot_id'; }

# This cloud only provides certificates.
up
stop n1 TERM
sed -E '/^(flaredb|flashdns|lightningstor|fiberlb|chainfire)_/d' n1.toml > alone.toml
configure prismnet 7204
configure plasmavmc 7205
echo 'networks.api = "https://192.168.1.10:7204"' >> plasmavmc.conf
serve_from n1/bin prismnet
serve_from release/bin plasmavmc
eventually photon net list
eventually prints n1 photon vm node list

photon vm volume import guest/disk.qcow2 small
photon net create default --subnet 10.1.0.0/24
photon vm launch volume:small web --memory 128M
guest client n1 default default 10.1.0.200
eventually boot_id
booted=$(boot_id)
qemu=$(qemu_of web)
fails is_confined

# shellcheck disable=SC2154 # pids is common.sh's.
kill -TERM "${pids[plasmavmc]}"
wait "${pids[plasmavmc]}"
serve_from n1/bin plasmavmc
eventually prints "$booted" boot_id
of web '.state == "RUNNING"'
at client ping -c 1 -W 10 "$(of web '.interfaces[0].addresses[0]')"

echo 'The adopted guest gets a disk and a snapshot.' >&2
photon vm volume create data --size 16M
photon vm volume attach data web
# Until the next boot, the seed is the second disk.
eventually inside web 'test -b /dev/vdc; echo written | dd of=/dev/vdc conv=fsync'
photon vm snapshot create web first
[[ $(qemu_of web) == "$qemu" && $(boot_id) == "$booted" ]]

echo 'Its next QEMU is confined.' >&2
photon vm stop web
photon vm start web
is_confined
eventually prints written inside web 'head -n 1 /dev/vdb'
