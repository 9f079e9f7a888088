# shellcheck shell=bash
# The longer setups, conditions and repairs of the tables. The harness calls them without `set -e`.

# start_pebble: an ACME CA at the pc, which validates nothing. The clients trust its certificates.
start_pebble() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.crt \
        -addext subjectAltName=IP:192.168.1.20 -addext basicConstraints=CA:FALSE || return
    jq -n '{pebble: {listenAddress: "192.168.1.20:14000", managementListenAddress: "192.168.1.20:15000",
        certificate: "pebble.crt", privateKey: "pebble.key"}}' > pebble.json
    PEBBLE_VA_NOSLEEP=1 PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_WFE_NONCEREJECT=0 at pc pebble -config pebble.json &> pebble.log &
    eventually curl -fsS --cacert pebble.crt -o acme-root.crt https://192.168.1.20:15000/roots/0 || return
    publish trusted.crt cat issuer.crt acme-root.crt
}
enable_acme() { photon lb acme enable --directory https://192.168.1.20:14000/dir --roots pebble.crt; }
serves_acme_certificate() { at pc curl -fsS --cacert acme-root.crt --connect-to ::192.168.1.10: https://www.shop.example; }

# Gives the site shop a new member web-1, without the settings or the group of the previous one.
reset_members() {
    shop lb site update shop --member port:app:8080 || return
    shop lb site update shop --member instance:web-1:8080
}

# resolves NAME ADDRESS: the name has only this address.
resolves() { [[ $(dig +short -p 5300 @192.168.1.10 "$1") == "$2" ]]; }
has_address() { [[ -n $(dig +short -p 5300 @192.168.1.10 "$1") ]]; }
is_unreachable() { ! at pc socat -u /dev/null "TCP:$1,connect-timeout=1"; }

# block_api PORT: the nodes refuse connections to a control API, whose service keeps serving its clients.
block_api() {
    local node
    for node in n1 n2 n3; do
        at "$node" nft "table inet blocked { chain input { type filter hook input priority -10; tcp dport $1 reject with tcp reset; }; }" || return
    done
}
unblock_api() {
    local node
    for node in n1 n2 n3; do at "$node" nft delete table inet blocked; done
}

# node_without ADDRESS: a node that does not hold a virtual IP.
node_without() {
    local node
    for node in n1 n2 n3; do
        if [[ -z $(at "$node" ip -o address show to "$1") ]]; then echo "$node" && return; fi
    done
}

# limit_pool_to NODE: returns once the pc sends the traffic for the virtual IP of door to this node.
limit_pool_to() {
    photon lb address-pool update office --node "$1" || return
    eventually prints "$(at "$1" ip -json link show eth0 | jq -r '.[0].address')" at pc ip neigh show 192.168.1.220
}

forget_neighbours() { at app ip neigh flush dev eth0 && shop vm exec web-1 -- ip neigh flush dev eth0; }

# The port api admits only the address group office, which has the pc.
admit_office_to_api() {
    shop net address-group create office 192.168.1.20 192.168.1.21 || return
    shop net group create office || return
    shop net group allow office tcp:7 --from addresses:office || return
    shop net port update api --group office
}
admit_all_to_api() {
    shop net port update api --group default || return
    shop net group delete office || return
    shop net address-group delete office
}

# An image that does not boot, for cheap neighbours.
import_blank_image() {
    truncate -s 1M blank.raw
    shop image import blank.raw --name blank --format raw
}
newest_backup() { shop -o json vm backup list | jq -er '.[0].id'; }

web_answers() { at app socat -u /dev/null TCP:10.1.0.10:8080,connect-timeout=1; }
last_write() { shop vm logs web-1 --last 256 | grep -aoP 'volume had \d+ to \K\d+(?= at)' | tail -1; }
has_written() { (($(last_write) >= $1)); }
wait_for_writes() { eventually has_written $(($(last_write) + 3)); }

# Restarts web-1 with replicas of its disks, unless it has them.
replicate_web() {
    has_replica && return
    shop vm update web-1 --recovers true || return
    shop vm restart web-1 || return
    eventually has_replica
}
has_replica() { [[ $(shop -o json vm volume show data | jq '.copies | length') -gt 0 ]]; }

key_of() { jq -r .access_key "$1.s3"; }
disk_of() { photon -o json storage disk list | jq -er --arg host "//192.168.1.$((9 + ${1#n})):" '.[] | select(.address | contains($host)) | .id'; }
replicate_bucket() {
    photon storage replication set shop-data s3://offsite/shop --project shop --endpoint https://192.168.1.10:9000 --ca ca.crt \
        --access-key "$(key_of crew)" --secret-key-file crew.secret
}

# write_policy EFFECT KEY: a policy about reads of the bucket shop-data.
write_policy() {
    jq -n --arg effect "$1" --arg key "$2" '{Version: "2012-10-17",
        Statement: [{Effect: $effect, Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::shop-data/\($key)"}]}' > policy.json
}

# The S3 clients of shop use an access key of the user ada.
lend_key_of_ada() {
    local command
    photon user create ada --ask-password < passphrase || return
    photon role grant editor --user ada --project shop || return
    read -ra command <<< "$(photon login --print)"
    as ada login 192.168.1.10 --user ada --ca-sha256 "$(grep -oP -- '--ca-sha256 \K\w+' <<< "${command[*]}")" < passphrase || return
    publish shop.s3 as ada -o json storage key create
}
delete_ada() {
    create_key shop || return
    photon user delete ada --yes
}

start_migration() {
    "$PHOTON" migrate "$1" "$2" &> "migrate-$2.log" &
    migrator=$!
    eventually prints moved photon migrate status "$2"
}
has_migrator() { photon -o json migrate status "$1" | jq -e '[.] | flatten | .[0].report != null'; }
interrupt_migration() { kill_and_wait "$migrator" && eventually fails has_migrator "$1"; }

# The clients avoid a node while the file NODE.down exists.
start_node() {
    up_at "$@" || return
    photon status --wait 60s || return
    rm -f "$1.down"
}
add_node() { join 4 --voter && eventually disks_are_settled 4; }
remove_node() { photon node drain n4 && photon node remove n4 --yes && end_node n4; }
is_published() { [[ $(dig +short -p 5300 @192.168.1.10 "$1") == *"$2"* ]]; }
end_node() {
    end_all "$1" || return
    unset "pids[$1]"
    at router ip link delete "to-$1" || return
    ip netns delete "$1" || return
    rm -r "$1" || return
    if disk_of "$1" > disk.id; then eventually photon storage disk remove "$(< disk.id)" --yes; fi
}

# operator ARGUMENTS...: photon at n1. Commands that keep running go to the background, and those of a node run
# at that node.
operator() {
    case "$1 $2" in
        'up --data') start_node "${@:3}" ;;
        'down --data') on "$3" "$@" ;;
        'migrate run' | 'migrate resume') start_migration "$2" "$3" ;;
        *) photon "$@" ;;
    esac
}

create_vma() {
    printf 'memory: 64\ncores: 1\nboot: order=virtio0\nvirtio0: local-lvm:vm-100-disk-0\n' > blank.conf
    python3 -B "$(dirname "$0")/../systems/make_vma.py" blank.conf virtio0=blank.raw > blank.vma
}

# edit SCRIPT: writes next.toml, which is the project file with the changes of a sed script.
edit() { sed -E "$1" project.toml > next.toml && ! cmp -s project.toml next.toml; }
revert() { shop apply project.toml --prune --yes "$@"; }
