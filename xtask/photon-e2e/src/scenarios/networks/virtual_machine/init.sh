#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a virtual machine in one of PrismNET's networks: asks the network who it is, as any system does when it starts, says that on
# its console, and then says back whatever it is told at port 7000.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci virtio_net
ip link set lo up
ip link set eth0 up
mkdir -p /etc
cat > /lease <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip address add "$ip/$mask" dev "$interface"
ip link set "$interface" mtu "$mtu"
ip route add default via "$router"
hostname "$hostname"
echo "search $domain" > /etc/resolv.conf
echo "nameserver $dns" >> /etc/resolv.conf
echo "lease: $ip/$mask, MTU $mtu"
END
chmod +x /lease
udhcpc -i eth0 -O mtu -O hostname -s /lease -q -n -t 20
echo "name: $(hostname)"
for page in hostname local-ipv4 mac; do
    echo "metadata: $page $(wget -q -O - "http://169.254.169.254/latest/meta-data/$page")"
done
# It finds the other guest by its name.
ping -q -c 3 db
exec nc -ll -p 7000 -e cat
