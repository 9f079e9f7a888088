#!/bin/bash
# The benchmark of managed names, static files and HTTP/2 uploads. PEERS is the directory with MinIO and its client.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/protected_site.sh"
. "$(dirname "$0")/figures.sh"
. "$(dirname "$0")/cpu.sh"

ROUNDS=3
CHANGES=20

# in_background NAME COMMAND...
in_background() {
    "${@:2}" &> "$1.log" &
    # shellcheck disable=SC2034 # It is common.sh's.
    pids[$1]=$!
}
# compare NAME UNIT COMMAND: the command prints a figure for a port, which is FiberLB's or Caddy's.
compare() {
    local port
    for _ in $(seq $ROUNDS); do
        for port in 443 8443; do "$3" $port >> "$3.$port"; done
    done
    median_figure "$1, FiberLB" "$2" < "$3.443"
    median_figure "$1, Caddy" "$2" < "$3.8443"
}

certificate www www.example upload.example
printf '127.0.0.1 localhost\n192.168.1.10 www.example upload.example\n' > hosts
mount --bind hosts /etc/hosts
seq 1000 | head -c 1024 > small.txt
photon storage --project shop bucket create www
photon storage --project shop object put small.txt www
shop site add www.example --member bucket:www --certificate www.pem --key www.key
shop site add upload.example --member 192.168.1.20:8081 --certificate www.example --check none

in_background minio "$PEERS/bin/minio" server --address 127.0.0.1:9100 minio
mc() { MC_HOST_peer=http://minioadmin:minioadmin@127.0.0.1:9100 "$PEERS/bin/mc" --config-dir mc "$@"; }
eventually mc mb peer/www
mc cp small.txt peer/www/
mc anonymous set download peer/www
cat > Caddyfile << 'END'
{
    admin off
    auto_https off
}
https://www.example:8443 {
    tls www.pem www.key
    rewrite * /www{path}
    reverse_proxy 127.0.0.1:9100
}
https://upload.example:8443 {
    tls www.pem www.key
    reverse_proxy 192.168.1.20:8081
}
END
in_background caddy env XDG_DATA_HOME="$PWD/caddy" XDG_CONFIG_HOME="$PWD/caddy" caddy run
in_background sink nsenter --net=/run/netns/pc python3 "$(dirname "$0")/far_upload.py" sink 8081
for port in 443 8443; do
    in_background "relay$port" python3 "$(dirname "$0")/far_upload.py" relay $((20000 + port)) $port
    eventually curl -fsS --cacert www.pem -o /dev/null "https://www.example:$port/small.txt"
    eventually curl -fsS --cacert www.pem --connect-to "::127.0.0.1:$((20000 + port))" -d x "https://upload.example:$port/"
done

static_rate() {
    wrk --threads 1 --connections 64 --duration 5s "https://www.example:$1/small.txt" > wrk.log
    fails grep -E 'Non-2xx|Socket errors' wrk.log >&2
    awk '/^Requests\/sec/ { print $2 }' wrk.log
}
compare 'static file of 1 KiB' requests/s static_rate

head -c 64M /dev/urandom > large
upload_rate() {
    curl -fsS --http2 --cacert www.pem --connect-to "::127.0.0.1:$((20000 + $1))" --data-binary @large -o /dev/null \
        -w '%{speed_upload}\n' "https://upload.example:$1/" | awk '{ print $1 / 1e6 }'
}
compare 'HTTP/2 upload, round trip of 100 ms' MB/s upload_rate
for name in minio caddy sink relay443 relay8443; do stop $name KILL; done

# The pause lets the background work of each change finish.
change_names() {
    local number
    for number in $(seq $CHANGES); do
        shop update n1 --dns-name "$1-$number.names.example" > /dev/null
        sleep 1
    done
}
photon project limit shop --load-balancers 1000
photon dns zone create names.example
count=0
for size in 20 900; do
    seq $((count + 1)) $size | jq -c '{project: "shop", no_wait: true, spec: {name: "n\(.)", dns_name: "n\(.).names.example"}}' |
        call_api 7203 photon.fiberlb.v1.LoadBalancers/CreateLoadBalancer
    eventually prints 192.168.1.10 dig +short -p 5300 @192.168.1.10 "n$size.names.example"
    at_rest "$size managed names"
    measure change_names "among$size"
    # shellcheck disable=SC2154 # They are cpu.sh's.
    figure "changing one of $size managed names" "($used_us - $elapsed_us * $rest_share) / $CHANGES / 1000" 'ms of CPU'
    count=$size
done
