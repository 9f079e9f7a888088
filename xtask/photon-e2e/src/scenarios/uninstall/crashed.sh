#!/bin/bash
# A killed node with every kind of kernel object and a running instance is uninstalled, and later purged.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# Both clouds name their node n1.
start old "$PHOTON" up --data old --name n1 --address 192.168.1.10
stop old TERM
up
stop n1 TERM
mkdir -p n1/plasmavmc/pool 'n1/flashdns/my disk' disk
echo precious > disk/file
mount --bind disk 'n1/flashdns/my disk'
printf '[node.physical]\nlan = "eth0"\n' >> n1/config/prismnet.toml
printf '[node.pools.shared]\npath = "%s"\nrequire_mount = false\n' "$PWD/n1/plasmavmc/pool" >> n1/config/plasmavmc.toml
up
create_network
photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.210
guest outer n1 default lan 192.168.1.201
photon net encryption on
serve pc 80
serve far 80
photon lb address-pool create office --range 192.168.1.100-192.168.1.100 --interface eth0
photon lb create site --address-pool office --listen 81/tcp --member 192.168.1.20:80
photon lb listener update site-81 --kernel-path nat
echo 'correct horse battery' > passphrase
photon backup target add nas "$PWD/n1/fiberlb/nas" --passphrase-file passphrase --data n1
photon backup create nas --data n1
head -c 2M /dev/urandom > disk.raw
photon image import disk.raw --name blank
photon vm launch blank web --memory 64M --network shop --pool shared
instance=$(of web .id)
for object in 'oif != "prismwg' prismnet_encryption 'lookup 20558' 192.168.1.100/32 hooks/outside- /tc- eth0/forwarding:2; do
    eventually prints "$object" kernel_state
done

# The running cloud keeps its objects. Its PrismNET is paused, so that it cannot repair them.
# shellcheck disable=SC2154 # It is common.sh's.
prismnet=$(pgrep --parent "${pids[n1]}" --full config/prismnet.toml)
kill -STOP "$prismnet"
kernel_state > running
photon uninstall --data old --purge --yes 2> uninstall.log
prints 'for another cloud' cat uninstall.log
photon uninstall
diff running <(kernel_state) >&2
kill -CONT "$prismnet"
ask app 198.51.100.7:80

mapfile -t attachments < <(find /sys/fs/bpf \( -name 'outside-*' -o -name 'tc-*' \) -exec bpftool -j link show pinned {} \; | jq .id)
((${#attachments[@]} >= 2))
stop n1 KILL
refused 'powers off' photon uninstall --data n1 < /dev/null
photon uninstall --data n1 --yes
# The virtual IP expires.
eventually is_restored
for id in "${attachments[@]}"; do
    eventually fails bpftool link show id "$id"
done
has_daemons() { ps -o comm= -p "$(node_pids n1 | paste -sd,)" | grep -E 'qemu|wireguard|plasmavmc'; }
eventually fails has_daemons
[[ -z $(find /sys/fs/cgroup -name "$instance") ]]

# The data is intact. Without --data, as in the package's removal, any stopped node is cleaned up.
up
eventually ask app 198.51.100.7:80
photon vm stop web --now
stop n1 TERM
# An attachment as on kernels before 6.6.
hook=/sys/fs/bpf/prismnet/n1/hooks/outside-$(ip -json link show eth0 | jq ".[0].ifindex")
rm "$hook"
mkdir "$hook"
tc qdisc add dev eth0 clsact
tc filter add dev eth0 ingress pref 20558 bpf bytecode '1,6 0 0 0'
photon uninstall
is_restored

checksums() { find "$@" -type f -exec sha256sum {} + | sort; }
checksums n1/fiberlb/nas n1/plasmavmc/pool 'n1/flashdns/my disk' > kept
prints .qcow2 cat kept
photon uninstall --data n1 --purge --yes
diff kept <(checksums n1) >&2
