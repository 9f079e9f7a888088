# shellcheck shell=bash
# One resource in each of the five services.

export PHOTON_PASSPHRASE_FILE=$PWD/passphrase LIGHTNINGSTOR__DISKS__GRACE_S=0
echo 'correct horse' > passphrase
head -c 100000 /dev/urandom > payload
listen_port=8080

# create_all NAME
create_all() {
    photon dns zone create "$1.test"
    photon storage bucket create "$1"
    photon storage object put payload "$1/object"
    photon lb create "$1" --listen $((++listen_port))
    photon net create "$1"
    photon vm group create "$1"
}

# delete_all NAME
delete_all() {
    photon dns zone delete "$1.test"
    photon storage object delete "$1/object"
    photon storage bucket delete "$1"
    photon lb delete "$1" --cascade
    photon net delete "$1"
    photon vm group delete "$1"
}

# has_only NAME
has_only() {
    local resource
    for resource in 'dns zone' 'storage bucket' lb net 'vm group'; do
        # shellcheck disable=SC2086 # A command group may have two words.
        eventually prints "['$1']" field '[row["name"].split(".")[0] for row in it]' $resource list
    done
    eventually has "$1/object" payload
    eventually prints hostmaster dig @127.0.0.1 -p 5300 +short SOA "$1.test"
}

# uses BACKEND DATA_DIR
uses() {
    test "$(grep -lx "backend = \"$1\"" "$2"/config/{fiberlb,flashdns,lightningstor,prismnet,plasmavmc}.toml | wc -l)" = 5
}

take_backup() { field 'it["location"]' backup create backups --data data; }
