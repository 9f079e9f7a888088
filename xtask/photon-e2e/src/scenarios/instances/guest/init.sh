#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a virtual machine of PlasmaVMC's. It says on its console what it is told and which boot this is, and then counts aloud, so that
# nothing can be missing there unnoticed. By HTTP it does whatever it is asked to: such a guest belongs into a test's own network.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci button evdev vfat nls_cp437 nls_ascii
# shellcheck disable=SC2046 # One argument for each module.
modprobe -a $(cat /sys/bus/virtio/devices/*/modalias 2> /dev/null)
ip link set lo up

# cloud-init's disk, as far as such a small system can use it.
mkdir -p /disk /seed /etc
seed=$(findfs LABEL=CIDATA 2> /dev/null)
told() { sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p" /seed/meta-data; }
if [ -n "$seed" ] && mount -r -t vfat "$seed" /seed; then
    hostname "$(told local-hostname)"
    echo "seed: $(told instance-id)"
    cp /seed/user-data /first-boot
    mkdir -p /root/.ssh
    grep -o 'ssh-ed25519 [^"]*' /seed/meta-data > /root/.ssh/authorized_keys
    umount /seed
fi

cat > /lease <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip address add "$ip/$mask" dev "$interface"
[ -z "$mtu" ] || ip link set "$interface" mtu "$mtu"
[ -z "$router" ] || ip route add default via "$router"
for server in $dns; do echo "nameserver $server"; done > /etc/resolv.conf
[ -z "$domain" ] || echo "search $domain" >> /etc/resolv.conf
echo "lease: $ip"
END
chmod +x /lease
connect() {
    ip link set eth0 up
    udhcpc -i eth0 -O mtu -s /lease -q -n -t 20 -T 1
}
if [ -e /sys/class/net/eth0 ]; then
    connected=yes
    connect
else
    # It may be plugged in later.
    modprobe virtio_net
fi

# The power button. Whatever is mounted is whole then.
mkdir -p /etc/acpi/PWRF
cat > /etc/acpi/PWRF/00000080 <<'END'
#!/bin/sh
echo "switched off" > /dev/console
sync
umount -a -r
poweroff -f
END
chmod +x /etc/acpi/PWRF/00000080
acpid -l /dev/null

# Who is there, and what a script says.
mkdir -p /www/cgi-bin
cat > /www/cgi-bin/who <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
echo "$(hostname) $(cat /proc/sys/kernel/random/boot_id)"
END
cat > /www/cgi-bin/run <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
head -c "$CONTENT_LENGTH" | sh -e 2>&1 && echo "that was all"
END
chmod +x /www/cgi-bin/who /www/cgi-bin/run
httpd -p 80 -h /www

# A key that is in the system already, and no two machines may keep.
mkdir -p /etc/ssh
echo "everybody's" > /etc/ssh/ssh_host_rsa_key

# Whoever types at the console is answered.
while read -r line; do echo "heard $line"; done < /dev/console &

# The agent by which PlasmaVMC runs programs here.
for port in /sys/class/virtio-ports/*; do
    [ "$(cat "$port/name")" = org.qemu.guest_agent.0 ] || continue
    # The agent sets the time only where it finds /sbin/hwclock.
    mkdir -p /var/run /sbin
    ln -sf /bin/busybox /sbin/hwclock
    /programs/qemu-ga -d -m virtio-serial -p "/dev/${port##*/}" -t /run -f /run/agent.pid
done 2> /dev/null

# SSH as cloud-init sets it up: root is sent on to the image's user.
if [ -x /programs/dropbear ]; then
    ln -s /programs/curl /bin/curl
    mkdir -p /etc/dropbear /home/debian
    printf '%s\n' root:x:0:0::/root:/bin/sh debian:x:1000:1000::/home/debian:/bin/sh > /etc/passwd
    cp -r /root/.ssh /home/debian
    chown -R 1000:1000 /home/debian
    echo 'Please login as the user "debian" rather than the user "root".' > /etc/not-root
    sed -i 's|^|command="cat /etc/not-root; sleep 10; exit 142" |' /root/.ssh/authorized_keys
    /programs/dropbear -R -s
fi

echo "ready: $(hostname) $(cat /proc/sys/kernel/random/boot_id)"
case $(head -c 2 /first-boot 2> /dev/null) in
    '#!') chmod +x /first-boot && /first-boot ;;
esac
number=0
while :; do
    echo "count $number"
    number=$((number + 1))
    if [ -z "$connected" ] && [ -e /sys/class/net/eth0 ]; then
        connected=yes
        connect &
    fi
    usleep 200000
done
