# shellcheck shell=bash
# Checks everything that released/f5168510/README.md lists, against a cloud in /srv/photon.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/../isolation/system_project.sh"

scripts=$(dirname "$0")
released=$scripts/../../../released/f5168510

# unpack MEMBER...
unpack() {
    mkdir srv
    mount --bind srv /srv
    tar --extract --sparse --directory /srv --file "$released/cloud.tar.xz" "$@"
}

check_records_and_objects() {
    local file words
    for file in "$released"/*.json; do
        IFS=- read -ra words <<< "$(basename "$file" .json)"
        photon --output json "${words[@]}" list > "$(basename "$file")"
    done
    photon --output json storage key create > access.json
    python3 "$scripts/released.py" "$released"
}

# http_status URL OPTION...
http_status() { curl --noproxy '*' -sS --max-time 30 -o body -w '%{http_code}' "$@"; }

check_storage_access() {
    local s3=http://127.0.0.1:9000 key
    key=$(jq -r '.access_key + ":" + .secret_key' "$released/scoped-key.txt")
    local scoped=(--aws-sigv4 aws:amz:us-east-1:s3 --user "$key")
    scoped+=(-H "x-amz-content-sha256: $(sha256sum < /dev/null | cut -c-64)")
    prints 200 http_status $s3/kept/dir/large "${scoped[@]}"
    prints 403 http_status $s3/kept/small "${scoped[@]}"
    prints AccessDenied cat body
    prints 403 http_status $s3/kept/dir/new "${scoped[@]}" -X PUT -H 'Content-Length: 0'
    prints AccessDenied cat body
    prints 200 http_status $s3/public/open
    prints 403 http_status $s3/public/closed
}

check_replication() {
    photon storage object get source/old old
    has replica/old old
    echo 'written after the upgrade' > new
    photon storage object put new source/new
    eventually has replica/new new
}

# Prints a zone's records without the SOA serial, which rises when signatures are refreshed.
normalize_zone() { awk '/^;/ { next } $4 == "SOA" { $7 = "" } { print }' | sort; }
query() { dig @127.0.0.1 -p 5300 "$@"; }
update() {
    printf 'server 127.0.0.1 5300\nzone example.org\nupdate add %s.example.org 60 A 192.0.2.7\nsend\n' "$1" |
        nsupdate -k "$released/example.org.tsig"
}

check_dns() {
    photon dns zone export example.org | normalize_zone > exported.zone
    normalize_zone < "$released/example.org.zone" | diff - exported.zone >&2
    awk '{ printf "trust-anchors { example.org. static-key %s %s %s \"%s\"; };\n", $1, $2, $3, $4 }' \
        "$released/example.org.ksk" > anchor
    eventually prints '; fully validated' delv @127.0.0.1 -p 5300 -a anchor +root=example.org www.example.org
    prints 192.0.2.53 query -k "$released/example.org.tsig" example.org AXFR
    prints 'status: REFUSED' query +comments example.org AXFR
    update home
    eventually prints 192.0.2.7 query +short home.example.org
    refused REFUSED update www
}

check_project_token() {
    sed "s|^token_file = .*|token_file = \"$released/team.token\"|" "$PHOTON_CONFIG" > team.toml
    PHOTON_CONFIG=team.toml photon --output json vm list | jq -e '. == []'
}

check_load_balancers() {
    python3 "$scripts/third_release_headers.py"
    photon --output json lb member list one-2222 |
        jq -e 'map([.address, .protocol_port]) == [["10.1.0.10", 22]]'
    eventually prints :2222 ss -Hltn 'sport = :2222'
}

check_instances() {
    local name
    photon vm backup restore "$(jq -r '.[0].id' "$released/vm-backup.json")" restored --no-network
    photon vm start one
    for name in one restored; do
        eventually prints PROBE photon vm log $name
        photon vm stop $name --now
        photon vm export $name $name.raw
        prints "$(cat "$released/one.sha256")" sha256sum $name.raw
    done
}

start_cloud() {
    start cloud "$PHOTON" up --data /srv/photon
    check_system_project /srv/photon
}

check_cloud() {
    check_records_and_objects
    check_storage_access
    check_replication
    check_dns
    check_project_token
    check_load_balancers
    check_instances
    check_new_image new
}
