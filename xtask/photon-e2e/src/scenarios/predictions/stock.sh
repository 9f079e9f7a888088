# shellcheck shell=bash
# The cloud's resources. `inventory` lists them for probes.py.
# shellcheck disable=SC2154 # `nodes` is nodes.sh's, and `choice` is run.sh's.

declare -A FLOATING_IPS=([web-2]=192.168.1.221 [db]=192.168.1.222)
declare -A VIRTUAL_IPS=([shop]=192.168.1.200 [ledger]=192.168.1.201 [kiosk]=192.168.1.210)
uploads=0

# upload BUCKET COUNT BYTES: keeps a copy of each acknowledged object, and stops at the first refusal.
upload() {
    local index
    for ((index = 0; index < $2; index++)); do
        head -c "$3" /dev/urandom > object
        curl -sS --fail-with-body --max-time 60 --aws-sigv4 aws:amz:us-east-1:s3 --user "$(< objects.key)" \
            -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -T object \
            "https://$(address_of "$(operator_node)"):9000/$1/$((++uploads))" > upload.log 2>&1 || return
        mv object "objects/$1/$uploads"
    done
}

stock_objects() {
    local bucket credentials='.access_key + ":" + .secret_key'
    photon -o json storage key create | jq -r "$credentials" > objects.key
    jq -r "$credentials" n2/pki/images-key.json > images.key
    for bucket in inline large recent; do
        mkdir -p objects/$bucket
        photon storage bucket create $bucket
    done
    photon storage bucket create scratch
    upload inline 4 2000
    upload large 16 100000
    upload recent 1 100000
}

stock_images() {
    cc -m16 -march=i386 -ffreestanding -fno-pie -fno-toplevel-reorder -fno-stack-protector -fcf-protection=none \
        -fno-asynchronous-unwind-tables -Wall -Werror -c "$(dirname "$0")/guest.c"
    ld -m elf_i386 -N -Ttext 0x7c00 --oformat binary guest.o -o guest.raw
    truncate -s 1M guest.raw
    head -c 192K /dev/urandom | base64 --wrap 0 > noise.raw
    photon image import guest.raw --name guest
    photon image import noise.raw --name noise --format raw
}

# launch NAME [OPTIONS]: the port outlives the instance, and keeps its floating IP and its sites.
launch() { photon vm launch guest "$1" --memory 64M --nic e1000 --port "$1" --no-key --shutdown-timeout 1s "${@:2}"; }

stock_instances() {
    local name
    photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.220-192.168.1.229
    photon net create inner --subnet 10.1.0.0/24
    photon net router create edge --subnet inner --external lan --external-address 192.168.1.220
    for name in web-1 web-2 db; do photon net port create inner --name $name; done
    photon net group allow default tcp:80
    photon net group allow default tcp:80 --from hosts
    for name in "${!FLOATING_IPS[@]}"; do
        photon net floating-ip create --port "$name" --address "${FLOATING_IPS[$name]}"
    done
    for name in web-1 web-2; do
        choose "${nodes[@]}"
        launch $name --node "$choice"
    done
    photon vm volume create data --image noise --size 1M
    choose "${nodes[@]}"
    launch db --node "$choice" --recovers --volume data --pool fast
    choose "${nodes[@]}"
    photon vm volume import guest.raw spare --node "$choice"
}

# site NAME OPTIONS
site() { photon lb create "$1" --no-wait --dns-name "$1.example.test" "${@:2}"; }

# The address of `kiosk` and the name server of tenant.test are pinned to one node. `blog` uses all nodes' addresses.
stock_sites() {
    local zone
    photon project create tenant
    photon dns zone create example.test --project default
    photon dns zone create tenant.test --project tenant
    for zone in example.test:default tenant.test:tenant; do
        photon dns record create "${zone%:*}" www A 192.0.2.1 --project "${zone#*:}"
    done
    photon lb address-pool create all --range 192.168.1.200-192.168.1.209 --interface eth0
    choose "${nodes[@]}"
    photon lb address-pool create single --range 192.168.1.210-192.168.1.210 --interface eth0 --node "$choice"
    photon dns record create tenant.test ns1 A "$(address_of "$choice")" --project tenant
    site shop --address "${VIRTUAL_IPS[shop]}" --listen 80 --member instance:web-1:80 --member instance:web-2:80
    site ledger --address "${VIRTUAL_IPS[ledger]}" --listen 80 --member instance:db:80
    site kiosk --address "${VIRTUAL_IPS[kiosk]}" --listen 80 --member instance:web-2:80 --member instance:db:80
    site blog --listen 8080 --member instance:web-1:80
}

pin_to() {
    photon lb address-pool update single --node "$1"
    photon dns record update tenant.test ns1 A "$(address_of "$1")" --project tenant
}

# Prints a line for each resource: its kind, its name, its probe and the probe's arguments.
inventory() {
    local name
    echo 'quorum cloud write_record'
    echo 'uploads cloud upload'
    for name in objects/*; do echo "objects ${name#*/} read_bucket ${name#*/}"; done
    photon -o json image list | jq -r '.[] | "images \(.name) read_image \(.id) \(.name).raw"'
    photon -o json vm list | jq -r '.[] | "instances \(.name) watch_guest \(.id)"'
    photon -o json vm volume list | jq -r '.[] | "volumes \(if .name == "" then .id else .name end) "
        + if .name == "spare" then "export_volume spare guest.raw" else "watch_guest \(.instance_id)" end'
    for name in "${FLOATING_IPS[@]}" "${VIRTUAL_IPS[@]}"; do echo "addresses $name connect $name"; done
    echo 'addresses 192.168.1.220 ping 192.168.1.220'
    for name in "${!VIRTUAL_IPS[@]}"; do echo "sites $name visit $name.example.test 80"; done
    echo 'sites blog visit blog.example.test 8080'
    echo 'names blog list_nodes blog.example.test'
    for name in example.test tenant.test; do echo "zones $name look_up $name 192.0.2.1"; done
}
