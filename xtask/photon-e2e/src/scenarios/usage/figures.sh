#!/bin/bash
# A Linux guest's work and its balancer's requests appear in the CLI, the metrics and the console.
# shellcheck source=/dev/null
. "$(dirname "$0")/../console/browser.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/checks.sh"

MIB=$((1 << 20))
metrics() { curl -sf "http://$(sed -n 's/^admin_listen = "\(.*\)"/\1/p' "n1/config/$1.toml")/metrics"; }
# exports METRIC MINIMUM MAXIMUM
exports() { metrics plasmavmc | awk -v name="plasmavmc_instance_$1{" -v min="$2" -v max="$3" 'index($1, name) == 1 { print; ok = $2 >= min && $2 <= max } END { exit !ok }'; }

photon image import guest/disk.qcow2 --name small
photon vm launch small web --memory 256M
photon vm volume create data --size 1G
photon vm volume attach data web
eventually inside web 'grep -q " 1048576 vd" /proc/partitions'
volume=$(inside web 'cat /proc/partitions' | awk '$3 == 1048576 { print $4 }')
inside web "head -c $((8 * MIB)) /dev/zero > /www/large"
photon net group allow default tcp:80 --from hosts
photon lb create web --listen 8080 --member instance:web:80
eventually at pc curl -sf http://192.168.1.10:8080/cgi-bin/who
eventually holds '.[0] | .name == "web" and .cpu_percent != null and .cpu_percent < 40 and .memory_bytes > 3e7' vm top

# CPU.
inside web 'setsid sh -c "while [ ! -e /stop ]; do :; done" > /dev/null 2>&1 < /dev/null &'
eventually holds '.[0].cpu_percent > 40' vm top
eventually holds '.[0] | .name == "n1" and .cpu_percent > 0 and .memory_bytes < .memory_total_bytes' vm node top
inside web 'touch /stop'

# Disk and network, each in one direction.
inside web "dd if=/dev/zero of=/dev/$volume bs=1M count=32 conv=fsync"
send_requests 1 http://192.168.1.10:8080/large
send_requests 200 http://192.168.1.10:8080/cgi-bin/who
eventually exports disk_written_bytes_total $((32 * MIB)) $((36 * MIB))
eventually exports network_sent_bytes_total $((8 * MIB)) $((10 * MIB))
exports network_received_bytes_total 20000 $((2 * MIB))
holds "map((.disk_written_bytes_per_s // 0) * 10) | add / $MIB | . > 28 and . < 40" vm usage web
eventually counts_requests 202 web
holds "map(.sent_bytes_per_s * 10) | add / $MIB | . > 7 and . < 9" lb usage web
holds "map(.network_sent_bytes_per_s // 0) | add * 10 > 7 * $MIB" vm node usage n1
prints 'name="web",project="default"} 1' metrics fiberlb
photon vm top >> notes

# Another project sees nothing, and no member sees the nodes.
tenant other
[[ $(as other -o json vm top) == '[]' ]]
refused 'there is no instance' as other vm usage "$(of web .id)"
refused 'there is no project' as other vm top --project default
refused 'there is no load balancer' as other lb usage "$(photon -o json lb list | jq -r '.[0].id')"
refused 'may not read' as other vm node top
refused 'may not read' as other vm node usage n1

# A hung QEMU loses only its disk figures.
qemu=$(pgrep -f "^[^ ]*qemu-system.*$(of web .id)")
kill -STOP "$qemu"
eventually holds '.[0] | .cpu_percent == 0 and .disk_read_bytes_per_s == null' vm top
kill -CONT "$qemu"
eventually holds '.[0].disk_read_bytes_per_s != null' vm top

# The history survives a restart of the node.
stop n1 TERM
up
eventually holds 'any(.cpu_percent > 40)' vm usage web
holds 'any(.cpu_percent > 40)' vm usage web --range month --peak
eventually counts_requests 202 web
holds 'any(.requests_per_s > 1)' lb usage web --range day --peak
eventually holds '.[0].cpu_percent != null' vm top

browse usage

# The history and the metrics end with the instance.
id=$(of web .id)
test -e "n1/plasmavmc/usage/$id.v1"
photon lb delete web --cascade --yes
photon vm delete web --yes
eventually test ! -e "n1/plasmavmc/usage/$id.v1"
prints plasmavmc_node_cpu_seconds_total metrics plasmavmc
omits "$id" metrics plasmavmc 2> /dev/null
omits 'name="web"' metrics fiberlb 2> /dev/null
