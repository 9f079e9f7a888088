#!/bin/bash
# Unpacks the benchmarks' peers from Debian unstable into libexec/ and lib/, and puts a wrapper for each into bin/.
set -euo pipefail
umask 022
options=()
# A host that installs from a snapshot of the archive has this setting, which mmdebstrap would not read.
expiry_setting=$(apt-config dump Acquire::Check-Valid-Until)
if [ -n "$expiry_setting" ]; then
    options+=("--aptopt=$expiry_setting")
fi
packages=etcd-server,haproxy,nginx,libnginx-mod-stream,knot,nsd,bind9
mmdebstrap --quiet --variant=extract "${options[@]}" "--include=$packages" sid root
mkdir bin libexec
for path in bin/etcd sbin/{haproxy,nginx,knotd,nsd,named}; do
    program=${path#*/}
    mv "root/usr/$path" libexec
    install wrapper.sh "bin/$program"
done
mv root/usr/lib/*-linux-gnu lib
mv root/usr/lib/nginx/modules/ngx_stream_module.so libexec
rm -r root
