# shellcheck shell=sh
# Starts libvirt in this FOLDER, in namespaces that are the caller's own: it has its files at places that cannot be chosen.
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
