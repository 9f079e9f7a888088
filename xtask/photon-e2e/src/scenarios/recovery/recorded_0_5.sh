# shellcheck shell=bash
# Checks the kinds of records that release 0.5.0 added. Uses the helpers of recorded.sh and recorded_0_4.sh.

has_records_of_0_5() { [[ -e ${released:?}/wiki.toml ]]; }

# The interface had another name during the recording, so the address pool must find it by its subnet.
add_office_interface() {
    ip link add renamed0 up type veth peer renamed1
    ip link set renamed1 up
    ip address add 198.51.100.1/24 dev renamed0
}

# Runs before the lists are compared, because they lack this namespace.
check_pending_expiry() {
    eventually omits holder photon db record scan leases --project team
    photon db delete leases --project team --yes
}

# has_less_time_left MILLISECONDS: prints the time left of a record that was written with 30 days.
has_less_time_left() {
    photon --output json db record get carts bob --project team |
        jq -e --argjson limit "$1" '.ttl_ms | select(. > 29 * 86400000 and . < $limit)'
}

check_expiring_record() {
    local left_ms
    prints 'one pen' photon db record get carts bob --project team
    left_ms=$(has_less_time_left $((30 * 86400000)))
    eventually has_less_time_left "$left_ms"
}

# visit_host HOST PATH OPTION...
visit_host() {
    curl --noproxy '*' -sS --max-time 30 -w ' %{http_code} %{redirect_url}' --cacert "$released/static.crt" \
        --resolve "$1:443:127.0.0.1" "https://$1$2" "${@:3}"
}

check_site_settings() {
    eventually prints ' 200' visit_host static.example.org / --compressed --dump-header headers --output page
    seq 1000 | cmp - page
    grep -iE '^content-encoding: (gzip|zstd)' headers
    prints ' 403' visit_host static.example.org /private
    prints ' 308 https://static.example.org/a?b' visit_host old.example.org '/a?b'
    prints ' 413' visit_site /admin --data-binary @page
}

check_addresses() {
    eventually prints 198.51.100.200 ip address show dev renamed0
    eventually prints 'user=None' curl --noproxy '*' -sS --max-time 30 http://198.51.100.200:8083/
    # Only a name that is created now shows that FiberLB has the public address, and not just the zone.
    photon lb site update old.example.org --dns-name old.example.org
    eventually prints 203.0.113.10 dig @127.0.0.1 -p 5300 +short old.example.org
    prints 203.0.113.10 dig @127.0.0.1 -p 5300 +short static.example.org
    prints edge.example.net dig @127.0.0.1 -p 5300 +short intranet.example.org CNAME
}

check_broken_member() {
    photon --output json lb member list broken | jq -e 'map([.instance_name, .broken_reason != ""]) == [["gone", true]]'
    prints 503 curl --noproxy '*' -sS --max-time 30 -o /dev/null -w '%{http_code}' http://127.0.0.1:8082/
}

check_storage_settings() {
    local key=$released/buckets-key.txt
    photon storage bucket create logs-new
    prints 200 s3_status "$key" www/index.html
    eventually prints 200 s3_status "$key" logs-new/first -X PUT --data-binary line
    prints 403 s3_status "$key" kept/small
    # Only a bucket with MinIO's defaults accepts an ACL.
    prints 200 s3_status access.json logs-new/second -X PUT --data-binary line -H 'x-amz-acl: public-read'
    photon --output json storage status | jq -e '.copies_max == 1'
}

check_access_keys_of_file() {
    photon diff "$released/wiki.toml" --project default --prune
    prints 200 s3_status "$released/uploads-key.txt" www/index.html
    prints 403 s3_status "$released/uploads-key.txt" kept/small
    photon --output json storage key list |
        jq -e 'map(select(.file == "wiki") | [.name, .instance]) | sort == [["guest", "wiki"], ["uploads", ""]]'
}

# check_rebuilt_instance [--restored-disks]
check_rebuilt_instance() {
    photon export --project default > exported.toml
    sed -n '/^\[instance.three\]/,/^$/p' exported.toml | grep -Fx 'key = ["ada", "bob"]'
    photon vm export three three.raw
    prints "$(cat "$released/three.sha256")" sha256sum three.raw
    # A backup has no snapshots.
    if [[ ${1:-} == --restored-disks ]]; then return; fi
    photon vm snapshot restore clean --yes
    photon vm export three clean.raw
    prints "$(cat "$released/clean.sha256")" sha256sum clean.raw
}

# check_records_of_0_5 [--restored-disks]
check_records_of_0_5() {
    check_expiring_record
    check_site_settings
    check_addresses
    check_broken_member
    check_storage_settings
    check_access_keys_of_file
    check_rebuilt_instance "$@"
}
