#!/bin/bash
# Unpacks the benchmarks' peers from Debian unstable, and puts a wrapper for each into bin/.
set -euo pipefail
umask 022
options=()
# A host that installs from a snapshot of the archive has this setting, which mmdebstrap would not read.
expiry_setting=$(apt-config dump Acquire::Check-Valid-Until)
if [ -n "$expiry_setting" ]; then
    options+=("--aptopt=$expiry_setting")
fi
packages=etcd-server,haproxy,nginx,libnginx-mod-stream,knot,nsd,bind9
packages+=,libvirt-daemon,libvirt-daemon-driver-qemu,ovn-central,ovn-host,openvswitch-switch
mmdebstrap --quiet --variant=extract "${options[@]}" "--include=$packages" sid root
mkdir bin libexec share
for path in bin/{etcd,ovn-northd,ovn-controller,ovsdb-tool,ovs-vsctl} lib/openvswitch-switch/ovs-vswitchd \
    sbin/{haproxy,nginx,knotd,nsd,named,libvirtd,ovsdb-server}; do
    program=${path##*/}
    mv "root/usr/$path" libexec
    install wrapper.sh "bin/$program"
done
mv root/usr/lib/*-linux-gnu lib
mv root/usr/lib/nginx/modules/ngx_stream_module.so libexec
mv root/usr/share/{libvirt,ovn,openvswitch} share
rm -r root
