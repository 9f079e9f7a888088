# shellcheck shell=sh
# Starts libvirt in FOLDER. Its paths are fixed, so the caller must be in a private mount namespace.
set -eu
folder=$1
mkdir -p /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt /run/libvirt
for place in /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt /run/libvirt; do
    mount -t tmpfs tmpfs "$place"
done
# It asks for a user whom only Debian's package with the service makes.
for list in passwd group; do
    cp "/etc/$list" "$folder/$list"
done
echo 'libvirt-qemu:x:64055:64055::/:/usr/sbin/nologin' >> "$folder/passwd"
echo 'libvirt-qemu:x:64055:' >> "$folder/group"
grep -q '^kvm:' "$folder/group" || echo 'kvm:x:64056:' >> "$folder/group"
for list in passwd group; do
    mount --bind "$folder/$list" "/etc/$list"
done
# A libvirt that was unpacked rather than installed has its data and drivers in PEERS_DIR.
if [ -n "${PEERS_DIR:-}" ]; then
    mount --bind "$PEERS_DIR/share/libvirt" /usr/share/libvirt
    export LIBVIRT_DRIVER_DIR="$PEERS_DIR/lib/libvirt/connection-driver"
fi
cat > /etc/libvirt/qemu.conf <<END
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
END
cat > /etc/libvirt/libvirtd.conf <<END
unix_sock_dir = "/run/libvirt"
auth_unix_rw = "none"
END
exec libvirtd -f /etc/libvirt/libvirtd.conf -p "$folder/libvirtd.pid"
