#!/bin/bash
# NAT and load balancers work beside stock ufw and firewalld, which still protect the host. The
# firewalls, their files and their
# D-Bus exist only in this script's network and mount namespaces.
set -e
mount -t tmpfs tmpfs /run
for dir in usr etc; do
    mkdir -p "/run/layers/$dir" "/run/layers/$dir.work"
    cp -a "packages/$dir/." "/run/layers/$dir"
    mount -t overlay overlay -o "lowerdir=/$dir,upperdir=/run/layers/$dir,workdir=/run/layers/$dir.work" "/$dir"
done
# It may be a link into /run.
rm -f /etc/resolv.conf
touch /etc/resolv.conf
unset DBUS_SYSTEM_BUS_ADDRESS
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

check_paths() {
    eventually prints 'far sees 192.168.1.10' ask b 198.51.100.7:80
    eventually prints 'a sees' ask b 10.1.0.100:445
    fails ask pc 192.168.1.10:8000
    for address in 192.168.1.10 198.19.255.253 10.1.0.100; do
        fails ask b "$address:8000"
    done
    eventually fails prints "host's firewall" photon doctor
}

start_firewalld() {
    firewalld --nofork --nopid --log-target console &>> firewalld.log &
    # shellcheck disable=SC2034 # Used by common.sh.
    pids["firewalld"]=$!
    eventually firewall-cmd --state
}

up
photon net create shop --subnet 10.1.0.0/24 --nat true
photon net group allow default tcp:80 --from hosts
guest a n1 default shop 10.1.0.10
guest b n1 default shop 10.1.0.20
# ufw has its own rule against this port.
photon lb create files --subnet shop --address 10.1.0.100 --listen 445/tcp --member port:a:80
serve far 80
serve n1 8000
# Only the firewall protects the node from now on.
photon net access open
eventually ask b 192.168.1.10:8000

cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
ufw --force enable
check_paths
# Its routing rules apply to forwarded ports, although it started after PrismNET.
photon net group allow default tcp:80 --from 192.168.1.20/32
photon net forward add a 8080:80
eventually ask pc 192.168.1.10:8080
ufw route deny from 192.168.1.20
eventually fails ask pc 192.168.1.10:8080
ufw route delete deny from 192.168.1.20
photon net forward remove a 8080
ufw reload
check_paths
/lib/ufw/ufw-init flush-all
/lib/ufw/ufw-init start
check_paths
ufw disable
eventually ask b 192.168.1.10:8000

# As the package's installation script does.
ln -sf /usr/share/polkit-1/actions/org.fedoraproject.FirewallD1.{server.policy.choice,policy}
mkdir /run/dbus
dbus-daemon --system --nofork --nopidfile --nosyslog &> dbus.log &
eventually test -S /run/dbus/system_bus_socket
start_firewalld
check_paths
firewall-cmd --reload
check_paths

# The policy for NAT does not let the LAN route through the host with the guests' address.
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 0 | tee /proc/sys/net/ipv4/conf/{all,eth0}/rp_filter
nft 'add table ip watch
    add chain ip watch before { type filter hook forward priority -100; }
    add rule ip watch before iif eth0 tcp dport 81 counter
    add chain ip watch after { type filter hook forward priority 100; }
    add rule ip watch after iif eth0 tcp dport 81 counter'
at pc ip address add 198.19.255.254/32 dev eth0
at pc ip route add 198.51.100.7 via 192.168.1.10
fails ask pc 198.51.100.7:81,bind=198.19.255.254
omits 'packets 0' nft list chain ip watch before
prints 'packets 0' nft list chain ip watch after

# Under systemd, PrismNET may not configure firewalld. Its unit writes the same configuration.
stop n1 TERM
stop firewalld TERM
mkdir expected
mv /etc/firewalld/{policies,zones} expected
start_firewalld
sed -n '/^ExecStartPre=-+/,/[^\\]$/{s/^ExecStartPre=-+//;p}' "$(dirname "$0")/../../../../../nix/systemd/prismnet.service" > unit.sh
sh unit.sh
cmp {expected,/etc/firewalld}/policies/prismnet.xml
cmp {expected,/etc/firewalld}/zones/trusted.xml
eventually ask b 198.51.100.7:80

photon uninstall --data n1
fails grep -E 'prismnet|pnh2' <(nft list ruleset) /etc/firewalld/zones/trusted.xml
[[ ! -e /etc/firewalld/policies/prismnet.xml ]]
fails ask pc 192.168.1.10:8000
