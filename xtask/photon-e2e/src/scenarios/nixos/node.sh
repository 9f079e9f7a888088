#!/bin/bash
# Runs the NixOS module's node. The directory `unit` is the output of node.nix.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# As on NixOS, ports are closed unless listed, and the reverse-path check is strict.
iptables --policy INPUT DROP
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
iptables -A INPUT -p tcp -m multiport --dports 443,9000 -j ACCEPT
iptables -A INPUT -p udp --dport 5300 -j ACCEPT
iptables -t mangle -N nixos-fw-rpfilter
iptables -t mangle -A nixos-fw-rpfilter -m rpfilter --validmark --invert -j DROP
iptables -t mangle -A PREROUTING -j nixos-fw-rpfilter
. unit/iptables

start n1 bash unit/start --data n1
create_shop
eventually prints 'The shop is open' visit_shop
eventually prints 192.168.1.10 at pc dig +short @192.168.1.10 -p 5300 shop.example.org

# With nftables, the check drops the replies of instances until the module's rule is added.
nft add table inet firewall
nft 'add chain inet firewall rpfilter { type filter hook prerouting priority mangle; }'
nft add rule inet firewall rpfilter fib saddr . mark . iif oif missing drop
fails timeout 10 "$PHOTON" vm ssh web-1 -- hostname
nft "insert rule inet firewall rpfilter $(cat unit/nftables)"
prints web-1 photon vm ssh web-1 -- hostname

# Its input and forward chains drop by default, whatever iptables accepts.
serve far 80
photon net create inner --subnet 10.1.0.0/24 --nat true
photon net group allow default tcp:80 --from hosts
guest app n1 default inner 10.1.0.10
photon lb create inner --subnet inner --address 10.1.0.100 --listen 80/tcp --member port:app:80
for check in input:10.1.0.100 forward:198.51.100.7; do
    hook=${check%:*}
    eventually ask app "${check#*:}:80"
    nft "add chain inet firewall $hook { type filter hook $hook priority filter; policy drop; }"
    nft "add rule inet firewall $hook iif lo accept; add rule inet firewall $hook ct state established,related accept"
    fails ask app "${check#*:}:80"
    nft "table inet firewall { chain $hook { $(cat "unit/$hook"); }; }"
    eventually ask app "${check#*:}:80"
done
nft delete table inet firewall

qemu-img create -f qcow2 blank.qcow2 16M
for compressor in bzip2 gzip xz zstd; do
    "$compressor" < blank.qcow2 > compressed
    photon image import compressed --name "blank-$compressor"
done

# The disk is blank, so the firmware's boot manager reports on the console.
for firmware in uefi secure-boot; do
    photon vm launch blank-xz "$firmware" --memory 256M --firmware "$firmware" --tpm
    eventually prints BdsDxe photon vm log "$firmware"
    photon vm delete "$firmware" --yes
done
stop n1 TERM
