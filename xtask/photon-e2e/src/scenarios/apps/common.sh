# shellcheck shell=bash
# The mock LAN, with a package mirror and a registry at far. The router resolves their names. `built` has the results
# of make_guests.sh and make_images.sh.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
export WITHIN=600
built=$(realpath built)
home=$PWD

# start_registry NAME HTTP_SETTINGS: both registries have the same storage.
start_registry() {
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $home/registry}}, http: {$2}}" > "$home/$1.yaml"
    nsenter --net=/run/netns/far docker-registry serve "$home/$1.yaml" >> "$home/registry.log" 2>&1 &
}
registry() { at far curl -fsS "http://198.51.100.7:5000/v2/$1" "${@:2}"; }

# push_blob REPOSITORY FILE TYPE: prints its descriptor.
push_blob() {
    local digest location
    digest=sha256:$(sha256sum < "$2" | cut -c-64)
    location=$(registry "$1/blobs/uploads/" -X POST -w '%header{location}')
    at far curl -fsS -T "$2" -H 'Content-Type: application/octet-stream' "$location&digest=$digest"
    jq -n --arg type "application/vnd.oci.image.$3" --arg digest "$digest" --argjson size "$(stat -c %s "$2")" \
        '{mediaType: $type, $digest, $size}'
}

# push REPOSITORY:TAG LAYER CONFIGURATION
push() {
    local config layer type=application/vnd.oci.image.manifest.v1+json
    layer=$(push_blob "${1%:*}" "$built/$2.tar" layer.v1.tar)
    jq --argjson config "$3" '{architecture: "amd64", os: "linux", $config, rootfs: {type: "layers", diff_ids: [.digest]}}' \
        <<< "$layer" > "$home/config.json"
    config=$(push_blob "${1%:*}" "$home/config.json" config.v1+json)
    jq --argjson config "$config" --arg type $type '{schemaVersion: 2, mediaType: $type, $config, layers: [.]}' <<< "$layer" |
        registry "${1%:*}/manifests/${1#*:}" -X PUT -H "Content-Type: $type" --data-binary @-
}

# serve_as_debian GUEST: the catalog's debian:13.
serve_as_debian() {
    mkdir guest
    ln -s "$built/$1.qcow2" guest/disk.qcow2
    mirror_debian
    ln -s "$built/packages" mirror/packages
    photon image catalog update --mirror http://198.51.100.7
}

# differs TEXT ARGUMENTS...: `photon diff` finds a difference, and prints TEXT.
differs() {
    local status=0
    photon diff "${@:2}" > "$home/plan.log" || status=$?
    ((status == 2)) && prints "$1" cat "$home/plan.log"
}
snapshots() { photon -o json vm snapshot list "$1" | jq -r '[.[] | select(.state != "deleting" and .state != "DELETING")] | length'; }

# The helpers write their logs to the current directory, so an application has one of its own.
mkdir app
at router dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/#/ --listen-address 192.168.1.1 --bind-interfaces \
    --host-record=registry-1.docker.io,registry.example.org,deb.debian.org,198.51.100.7
start_registry plain 'addr: "198.51.100.7:5000"'
start_registry hub "addr: '198.51.100.7:443', tls: {certificate: $built/registry.crt, key: $built/registry.key}"
eventually registry ''
push library/postgres:17 postgres '{"User": "postgres", "Cmd": ["start"], "StopSignal": "SIGINT",
    "Env": ["PATH=/usr/lib/postgresql/17/bin:/usr/bin", "PGDATA=/var/lib/postgresql/data"]}'
