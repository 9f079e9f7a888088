# shellcheck shell=bash
# A mock LAN, 192.168.1.0/24. The script's own namespace is the node n1 (.10). There are a router (.1), a pc (.20) and, behind the
# router, far (198.51.100.7).
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

at() { nsenter "--net=/run/netns/$1" "${@:2}"; }
namespace() { ip netns add "$1" && at "$1" ip link set lo up; }
fails() { ! "$@"; }
# cable NAMESPACE LAST_BYTE: with CARDS=filtering, the card drops multicast that nobody has joined, which a veth does not.
cable() {
    if [[ ${CARDS:-} == filtering ]]; then
        at router ip link add "to-$1" master lan up type veth peer name "$1" netns cards
        at cards sh -ec "ip link set $1 addrgenmode none; ip link set $1 up; ip link add eth0 link $1 netns $1 type macvlan mode passthru"
    else
        at router ip link add "to-$1" master lan up type veth peer name eth0 netns "$1"
    fi
    at "$1" sh -ec "ip link set eth0 up; ip address add 192.168.1.$2/24 dev eth0; ip route add default via 192.168.1.1"
}

ip netns attach n1 $$
for name in router pc far ${CARDS:+cards}; do namespace "$name"; done
at router sh -ec 'ip link add lan address 02:00:00:00:00:01 up type bridge mcast_snooping 0; ip address add 192.168.1.1/24 dev lan
    ip link add wan up type veth peer name eth0 netns far; ip address add 198.51.100.1/24 dev wan
    echo 1 > /proc/sys/net/ipv4/ip_forward'
at far sh -ec 'ip link set eth0 up; ip address add 198.51.100.7/24 dev eth0; ip route add default via 198.51.100.1'
cable n1 10
cable pc 20
echo 'nameserver 192.168.1.1' > resolv.conf
mount --bind resolv.conf /etc/resolv.conf

# node_pids NODE: its processes. QEMU and its tools have network namespaces of their own, so their parents identify them.
node_pids() {
    local own parents
    own=$(ip netns pids "$1")
    parents=$(grep -xFf <(pgrep '^plasmavmc') <<< "$own" | paste -sd,) || true
    { echo "$own" && if [[ -n $parents ]]; then pgrep -P "$parents"; fi; } | grep . | sort -un || true
}
# process NODE PATTERN: the IDs of its processes with such a command line.
process() { node_pids "$1" | grep -xFf <(pgrep -f "$2"); }

# Ends what runs in the namespaces that were made here, but for the script's own.
end_all() {
    local processes
    [[ $1 != n1 ]] || return 0
    # A process may start another before it is killed.
    while mapfile -t processes < <(node_pids "$1") && ((${#processes[@]} > 0)); do
        kill -KILL "${processes[@]}" 2> /dev/null || true
        wait_for_exit "${processes[@]}" || return
    done
}
# shellcheck disable=SC2154 # It is common.sh's.
trap 'kill -KILL "${pids[@]}" $(jobs -p) 2> /dev/null || true; for name in /run/netns/*; do end_all "${name##*/}"; done' EXIT

up() { start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10; }
join_token() { photon token create --join "$@" | grep -o 'pcj_.*'; }
# spawn_at NODE [OPTIONS]: starts `photon up` at another node than n1. up_at also waits for it.
spawn_at() {
    mkdir -p "$1.bpf" && { mountpoint -q "$1.bpf" || mount -t bpf bpf "$1.bpf"; }
    # shellcheck disable=SC2016 # For the inner shell.
    spawn "$1" ip netns exec "$1" sh -c 'mount --bind "$0.bpf" /sys/fs/bpf && exec "$@"' "$1" "$PHOTON" up --data "$1" "${@:2}"
    export PHOTON_CONFIG=$PWD/n1.toml
}
up_at() { spawn_at "$@" && is_up "$1"; }
# on NODE ARGUMENTS...: photon at a node.
on() { PHOTON_CONFIG=$PWD/$1.toml at "$1" "$PHOTON" --timeout-s 60 "${@:2}"; }
disks_are_settled() { photon -o json storage disk list | jq -e "length == $1 and all(.slots > 0 and .filling_slots == 0)"; }
# join N [--voter]: the node nN, at .(9 + N).
join() {
    namespace "n$1" && cable "n$1" $((9 + $1))
    up_at "n$1" --name "n$1" --join "$(join_token "${@:2}")"
    eventually prints "n$1" photon net machine list
}

# serve NAMESPACE PORT: answers with its name and the client's address.
serve() {
    nsenter "--net=/run/netns/$1" socat "TCP4-LISTEN:$2,fork,reuseaddr" "SYSTEM:echo $1 sees \$SOCAT_PEERADDR,nofork" &> /dev/null &
    eventually ask "$1" "127.0.0.1:$2"
}
# ask NAMESPACE ADDRESS:PORT
ask() { at "$1" socat -T2 -u "TCP:$2,connect-timeout=2" - | grep -a -m1 .; }

# guest NAME NODE PROJECT NETWORK ADDRESS [OPTIONS]: a namespace with a port, which serves TCP port 80.
guest() {
    namespace "$1"
    photon net port create "$4" --project "$3" --name "$1" --address "$5" "${@:6}"
    photon net plug "$1" --project "$3" --namespace "$1" --machine "$2"
    serve "$1" 80
}

# tenant NAME: a project, whose editor types `as NAME ...` at the pc.
tenant() {
    [[ $1 == default ]] || photon project create "$1"
    (umask 077 && photon token create "$1" --project "$1" --role editor > "$1.token")
    as "$1" context set remote --ca n1/pki/ca.crt --token-file "$1.token" --fiberlb-endpoint https://192.168.1.10:7203 \
        --flashdns-endpoint https://192.168.1.10:7201 --lightningstor-endpoint https://192.168.1.10:7202 \
        --prismnet-endpoint https://192.168.1.10:7204 --plasmavmc-endpoint https://192.168.1.10:7205
    eventually as "$1" net list
    eventually as "$1" lb list
}
as() { PHOTON_CONFIG=$PWD/$1.toml at pc "$PHOTON" --timeout-s 60 "${@:2}"; }

repository=$(realpath "$(dirname "$0")/../../../../..")
# blocks PAGE LANGUAGE: the code blocks of a page of the manual.
blocks() { sed -n "/^\`\`\`$2\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$repository/docs/$1"; }
# sh_block PAGE N: its Nth block of shell commands.
sh_block() { awk -v number="$2" '/^```/ { is_inside = $0 == "```sh" && ++count == number; next } is_inside' "$repository/docs/$1"; }
# Needs debian:13 from mirror_debian.
type_shop_tutorial() {
    blocks shop.md toml > shop.toml
    cp "$repository/examples/shop/user-data.sh" .
    blocks shop.md sh > typed.sh
    . typed.sh < /dev/null
}
visit_shop() { at pc bash -ec "$(blocks shop.md bash)"; }

# shop_user_data ACCESS_KEY:SECRET_KEY
shop_user_data() {
    # shellcheck disable=SC2016 # These are the placeholders of a project file.
    sed -e 's|${var.bucket}|shop|' -e 's|${access-key.shop.id}:${access-key.shop.secret}|'"$1|" "$repository/examples/shop/user-data.sh"
}
create_shop_certificate() { blocks shop.md sh | grep ^openssl | bash; }
# The tutorial's shop, made with single commands and a load balancer named `shop`. Sets `key`.
create_shop() {
    local name
    echo '<h1>The shop is open</h1>' > index.html
    photon storage bucket create shop
    photon storage object put index.html shop/index.html
    key=$(photon storage key create --output json | jq -r '.access_key + ":" + .secret_key')
    shop_user_data "$key" > shop.sh
    photon image import guest/disk.qcow2 --name debian
    photon vm group create web --soft
    for name in web-1 web-2; do photon vm launch debian $name --memory 512M --group web --user-data shop.sh; done
    photon vm ssh web-1 -- hostname < /dev/null
    photon net group allow default tcp:8080 --from hosts
    photon dns zone create example.org
    create_shop_certificate
    photon lb create shop --listen 443 --certificate cert.pem --key key.pem --member group:web:8080 --dns-name shop.example.org
}

# inside INSTANCE SCRIPT
inside() { photon vm exec "$1" -- sh -ec "$2"; }
# of INSTANCE FILTER
of() { photon -o json vm show "$1" | jq -er "$2"; }
# qemu_of INSTANCE: the PID of its QEMU.
qemu_of() { pgrep -f "^[^ ]*qemu-system.*guest=$(of "$1" .id)"; }

# Imports the image `writer`: a boot sector that overwrites sector 4 with zeros, prints W and halts.
import_writer() {
    printf '\xb8\x01\x03\xb9\x05\x00\xba\x80\x00\xbb\x00\x80\xcd\x13\xb0W\xba\xf8\x03\xee\xf4\xeb\xfd' > writer.raw
    truncate -s 510 writer.raw
    printf '\x55\xaa' >> writer.raw
    truncate -s 2048 writer.raw
    printf before >> writer.raw
    truncate -s 1M writer.raw
    photon image import writer.raw --name writer
}

# Serves the small guest as the catalog's debian:13, from a mirror at http://198.51.100.7.
mirror_debian() {
    local dir=mirror/cloud.debian.org/images/cloud/trixie/latest file=debian-13-genericcloud-amd64.qcow2
    mkdir -p $dir
    cp guest/disk.qcow2 $dir/$file
    (cd $dir && sha512sum $file > SHA512SUMS)
    at far busybox httpd -p 80 -h mirror
}
