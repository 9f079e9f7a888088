#!/bin/bash
# Creates a small cloud with every kind of record, and stores it in `recording` as `released` keeps a release's.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/../isolation/system_project.sh"
. "$(dirname "$0")/../users/totp.sh"

out=$PWD/recording
password=$(openssl rand -hex 12)

post() { curl --noproxy '*' -sS --max-time 60 --cacert /srv/photon/pki/ca.crt "$@"; }
# log_in USER [JSON_MEMBERS]
log_in() { post http://127.0.0.1:7280/login/LogIn --json "{\"user\": \"$1\", \"password\": \"$password\"${2:+, $2}}"; }
digest_of() { sha256sum "$1" | cut -d ' ' -f 1; }

add_users() {
    local user code
    photon project create team
    for user in ada olga bob tom; do
        printf '%s\n' "$password" "$password" | photon user create $user --ask-password
    done
    photon role grant editor --user ada --project team
    photon role grant editor --user tom --project team
    photon role grant viewer --user bob --project team
    photon role grant operator --user olga
    photon user disable bob
    photon token create lasting --project team --role editor --expires-in 3650d > "$out/lasting.token"
    photon token create expired --project team --role editor --expires-in 1s > "$out/expired.token"
    photon token create revoked --project team --role editor > "$out/revoked.token"
    photon token revoke revoked
    log_in ada | jq -er .token > "$out/ada.session"

    photon user totp require tom
    log_in tom '"begins_totp": true' | jq -er .totp_secret > "$out/totp.secret"
    code=$(code_of "$(cat "$out/totp.secret")" 0)
    log_in tom "\"begins_totp\": true, \"code\": \"$code\"" > tom.json
    jq -er '.recovery_codes[0]' tom.json > "$out/recovery.code"
    post https://127.0.0.1:7206/photon.cloud.v1.Tokens/CreateToken --oauth2-bearer "$(jq -er .token tom.json)" \
        --json '{"name": "owned", "role": "viewer", "project": "team"}' | jq -er .token > "$out/owned.token"
}

# put KEY LINES CURL_OPTION...
put() {
    seq "$2" > object
    eventually prints 200 s3_status key.json "kept/$1" --upload-file object --dump-header headers "${@:3}"
    echo "$1 $(grep -ioP '^x-amz-version-id: \K\w+' headers) $(digest_of object)" >> "$out/objects.txt"
}

add_objects() {
    photon storage bucket create kept
    photon storage bucket versioning kept on
    photon --output json storage key create > key.json
    put small 1
    put small 2
    put dir/large 40000
    put sealed 500 -H 'x-amz-server-side-encryption: AES256'
    photon --output json storage key create --append-only --bucket kept > "$out/append-only-key.txt"
    photon storage bucket create events
    photon storage webhook set hook --url http://127.0.0.1:8000/events --token-file "$out/webhook.secret"
    photon storage event add events hook --event 'ObjectCreated:*' --prefix in/
    photon storage object put object events/in/pending
}

ksk_of() { dig @127.0.0.1 -p 5300 +nosplit +noall +answer "$1" DNSKEY | grep -P 'DNSKEY\s+257'; }

add_zones() {
    local zone
    photon dns zone create example.org
    photon dns record create example.org www A 192.0.2.1
    dnssec-keygen -a ED25519 -f KSK example.org
    dnssec-keygen -a ED25519 example.org
    photon dns dnssec import example.org Kexample.org.*.private
    photon dns zone create sub.example.org
    photon dns dnssec enable sub.example.org
    for zone in example.org sub.example.org; do
        eventually ksk_of $zone
        ksk_of $zone > "$out/$zone.ksk"
    done
}

add_load_balancers() {
    local member=(--member 127.0.0.1:8000 --check none)
    local staff=(staff --path /admin --htpasswd staff.htpasswd --user-header Remote-User)
    echo "ada:$(openssl passwd -6 "$password")" > staff.htpasswd
    photon lb create web --listen 8081/http "${member[@]}"
    photon lb access create web-8081 "${staff[@]}"
    photon lb access create web-8081 office --path /office --allow 192.0.2.0/24
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=shop.example.org \
        -addext subjectAltName=DNS:shop.example.org -keyout site.key -out "$out/site.crt"
    photon lb site add shop.example.org --certificate "$out/site.crt" --key site.key --dns-name shop.example.org "${member[@]}"
    photon lb access create shop.example.org "${staff[@]}" --except-method POST
}

add_instances() {
    # A boot sector that writes a line to the serial port, and halts.
    python3 - << 'END'
code = b"\xba\xf8\x03" + b"".join(bytes([0xB0, letter, 0xEE]) for letter in b"PROBE\r\n") + b"\xf4\xeb\xfd"
open("probe.raw", "wb").write(code.ljust(510, b"\0") + b"\x55\xaa")
# This one first copies itself to the second sector (INT 13h, function 3).
write = bytes.fromhex("31c0 8ec0 bb007c b80103 b90200 b600 cd13")
open("writer.raw", "wb").write((write + code).ljust(510, b"\0") + b"\x55\xaa")
END
    seq 1000 > data.raw
    truncate --size 1M probe.raw writer.raw data.raw
    photon image import probe.raw --name probe --format raw
    photon image catalog update --mirror https://mirror.example.org/images
    photon vm volume import data.raw data --format raw
    photon vm volume create spare --size 1M --deletion-protection
    # Every host has this CPU model.
    photon vm launch probe one --memory 64M --no-key --volume data --cpu-model qemu64 --deletion-protection \
        --start-order 2 --start-delay 3s --shutdown-timeout 5s
    eventually prints PROBE photon vm log one
    photon vm stop one --now
    photon vm clone one two --no-network --off
    digest_of probe.raw > "$out/one.sha256"
    digest_of data.raw > "$out/data.sha256"
}

# Prints a new public key in the format of RFC 8709 §4.
ssh_key_blob() {
    printf '\0\0\0\x0bssh-ed25519\0\0\0\x20'
    openssl genpkey -algorithm ed25519 | openssl pkey -pubout -outform DER | tail -c 32
}

add_rebuilt_instance() {
    local user
    for user in ada bob; do
        echo "ssh-ed25519 $(ssh_key_blob | base64 --wrap 0) $user" > $user.pub
        photon vm key import $user.pub --name $user
    done
    photon image import writer.raw --name writer --format raw
    photon vm launch probe three --memory 64M --key ada --cpu-model qemu64 --no-network --off
    # Only an instance that has never booted takes a key without a guest agent.
    photon vm key attach bob three
    photon vm rebuild three --image writer --yes
    photon vm snapshot create three clean
    photon vm start three
    eventually prints PROBE photon vm log three
    photon vm stop three --now
    photon vm export three three.raw
    digest_of writer.raw > "$out/clean.sha256"
    digest_of three.raw > "$out/three.sha256"
    refused differ cmp writer.raw three.raw
}

add_broken_member() {
    photon vm launch probe gone --memory 64M --no-key --off
    photon lb create broken --listen 8082/http --member instance:gone:80 --check none
    photon vm delete gone --yes
    eventually prints 'has been deleted' photon lb show broken
}

add_sites() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=static.example.org \
        -addext subjectAltName=DNS:static.example.org,DNS:old.example.org -keyout static.key -out "$out/static.crt"
    photon lb certificate create static --certificate "$out/static.crt" --key static.key
    seq 1000 > index.html
    photon storage bucket create www
    photon storage object put index.html www/index.html
    photon dns record create example.org static A 192.0.2.2
    photon lb site add static.example.org --certificate static --member bucket:www --dns-name static.example.org \
        --replace-dns-records
    photon lb policy create static.example.org --name private --if 'path starts with /private' --reject
    photon lb site add old.example.org --certificate static --redirect https://static.example.org
    photon lb site update shop.example.org --request-body-limit 1KiB --timeout-member-data 10m
}

add_addresses() {
    photon lb address-pool create office --range 198.51.100.200-198.51.100.201
    photon lb create intranet --address-pool office --listen 8083/http --member 127.0.0.1:8000 --check none \
        --dns-name intranet.example.org
    photon lb public-address set 203.0.113.10
    photon lb public-address set edge.example.net --for 198.51.100.200
    eventually prints 203.0.113.10 dig @127.0.0.1 -p 5300 +short static.example.org
    eventually prints edge.example.net dig @127.0.0.1 -p 5300 +short intranet.example.org CNAME
}

add_storage_settings() {
    photon --output json storage key create --bucket 'www,logs-*' > "$out/buckets-key.txt"
    photon storage policy minio --new-buckets
    photon storage copies --at-most 1
}

add_file_with_access_keys() {
    cat > "$out/wiki.toml" << 'END'
name = "wiki"

[access-key.uploads]
bucket = "www"
secret-file = "uploads-key.txt"

[access-key.guest]
bucket = "www"

[instance.wiki]
image = "probe"
memory = "64M"
cpu-model = "qemu64"
network = []
no-key = true
off = true
user-data.text = "#!/bin/sh\necho ${access-key.guest.id}:${access-key.guest.secret} > /etc/s3-key\n"
END
    photon apply "$out/wiki.toml" --project default --yes
}

add_networks() {
    photon net forward add one 2222:22 10000-10010/udp
    photon net create public --subnet 10.9.0.0/24 --nat true
    photon net subnet create public 2001:db8:5::/64 --name public6 --routed --no-wait
    photon net create home --lan lan0 --no-wait
    photon net access close
}

add_project_resources() {
    photon project limit team --db-space 64M
    photon db create carts --size 16M --project team
    photon db record put carts ada 'two books' --project team
    photon db record put carts bob 'one pen' --ttl 30d --project team
    cat > "$out/blog.toml" << 'END'
name = "blog"

[bucket.blog.object]
"index.html".file.text = "<h1>A blog</h1>"

[placement-group.web]
soft = true

[volume.posts]
size = "1M"
END
    photon apply "$out/blog.toml" --project team --yes
}

scheduled_backup() { photon --output json backup list --data /srv/photon | jq -er '.[] | select(.complete) | .name'; }

add_safety_nets() {
    photon notify add chat --webhook http://127.0.0.1:8000/chat --secret-file "$out/webhook.secret"
    photon secret replace sealing-key
    eventually photon silence create quorum --comment 'one node is enough'
    photon backup target add nas /srv/backups --passphrase-file "$out/passphrase" --data /srv/photon
    photon backup schedule nas --every 30d --at 03:30 --time-zone UTC --verify-percent 5 --keep 3 --keep-monthly 6 \
        --data /srv/photon
    eventually scheduled_backup
    scheduled_backup > "$out/backup.name"
}

save_lists() {
    local list words
    for list in db image lb lb-listener net net-forward net-port net-subnet notify project storage-webhook token user vm vm-key vm-volume; do
        IFS=- read -ra words <<< "$list"
        photon --output json "${words[@]}" list > "$out/$list.json"
    done
    photon dns zone export example.org > "$out/example.org.zone"
    photon audit --all --csv > "$out/audit.csv"
}

# The countdown pauses while the cloud is stopped, so the release that opens the data deletes this record. The
# namespace is in neither the lists nor the backup, because its counters change.
add_pending_expiry() {
    photon db create leases --size 16M --project team
    photon db record put leases holder ada --ttl 15s --project team
}

mkdir "$out" srv
mount --bind srv /srv
ip link add lan0 up type veth peer lan1
ip link set lan1 up
ip link add office0 up type veth peer office1
ip link set office1 up
ip address add 198.51.100.1/24 dev office0
echo "$password" > "$out/password"
openssl rand -hex 16 > "$out/passphrase"
openssl rand -hex 16 > "$out/webhook.secret"

start cloud "$PHOTON" up --data /srv/photon
add_users
add_objects
add_zones
add_load_balancers
add_instances
add_broken_member
add_rebuilt_instance
add_sites
add_addresses
add_networks
add_project_resources
add_file_with_access_keys
add_storage_settings
add_safety_nets
save_lists
add_pending_expiry
echo "$EPOCHSECONDS" > "$out/time"
stop cloud TERM

tar --create --sparse --xz --directory /srv --exclude photon/logs --exclude photon/bin --file "$out/cloud.tar.xz" photon
tar --create --sparse --xz --directory /srv --exclude photon-reserve --file "$out/backups.tar.xz" backups
