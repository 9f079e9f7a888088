#!/bin/bash
# FlareDB warns about a filling namespace. When all are full, the operator still logs in and deletes a whole project.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

restart_with_limit() {
    # Unlike SIGTERM, this leaves the instance running.
    stop n1 KILL
    local config=n1/config/flaredb-1.toml
    grep -q '^\[storage\]' $config || echo '[storage]' >> $config
    sed -i -e '/^namespace_bytes_max/d' -e "/^\[storage\]/a namespace_bytes_max = $1" $config
    up
}
status_with_warnings() { photon status 2>&1; }

up
tenant b
as b storage bucket create files
head -c 8000 /dev/urandom > small
for number in 1 2 3 4 5 6; do as b storage object put small "files/$number"; done
as b dns zone create b.example
as b lb create site --listen 8001 --member 192.168.1.20:80
as b net create shop --subnet 10.1.0.0/24
qemu-img create -f qcow2 blank.qcow2 16M
as b image import blank.qcow2 --name blank
as b vm launch blank web --memory 128M --network shop
as b vm volume create data --size 1G
fails prints capacity photon doctor

address=$(sed -n 's/^admin_listen = "\(.*\)"/\1/p' n1/config/flaredb-1.toml)
bytes=$(curl -fsS "http://$address/metrics" | awk '/^flaredb_namespace_bytes.*lightningstor/ { print $2 }')
restart_with_limit $((bytes * 100 / 88))
eventually prints 'namespace lightningstor uses' photon doctor
prints 'of storage.namespace_bytes_max' status_with_warnings

restart_with_limit 1
refused quota as b net create other
read -ra login <<< "$(photon login --print | grep -o 'login .*')"
as operator "${login[@]}"
as operator vm delete web --project b --yes
as operator vm volume delete data --project b --yes
as operator image delete blank --project b --yes
as operator storage bucket delete files --recursive --project b --yes
as operator lb delete site --cascade --project b --yes
as operator net delete shop --project b --yes
refused b.example as operator project delete b --yes
as operator dns zone delete b.example --yes
as operator token revoke b
as operator project delete b --yes
