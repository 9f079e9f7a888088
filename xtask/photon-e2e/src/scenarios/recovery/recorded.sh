# shellcheck shell=bash
# Checks a cloud in /srv/photon against a recording. RELEASE is its directory, absolute or in `released`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/../scripts/clocks.sh"
. "$(dirname "$0")/../isolation/system_project.sh"
. "$(dirname "$0")/recorded_0_4.sh"
. "$(dirname "$0")/recorded_0_5.sh"

scripts=$(dirname "$0")
released=$(cd "$scripts/../../../released" && realpath "${RELEASE:?}")

# Sessions, tokens, certificates and audit entries expire, so all programs run an hour after the recording.
own_clock recording
set_clock recording $(($(cat "$released/time") + 3600 - EPOCHSECONDS))

# unpack ARCHIVE...
unpack() {
    local archive
    mkdir srv
    mount --bind srv /srv
    for archive; do tar --extract --sparse --directory /srv --file "$released/$archive.tar.xz"; done
}

start_cloud() {
    if has_records_of_0_5; then add_office_interface; fi
    spawn member python3 "$scripts/recorded_member.py" "$released/webhook.secret"
    start cloud "$PHOTON" up --data /srv/photon
}

check_records_and_objects() {
    local file words
    for file in "$released"/*.json; do
        IFS=- read -ra words <<< "$(basename "$file" .json)"
        photon --output json "${words[@]}" list > "$(basename "$file")"
    done
    photon --output json storage key create > access.json
    python3 "$scripts/released.py" "$released" "$@"
}

# post URL OPTION...
post() { curl --noproxy '*' -sS --max-time 60 --cacert /srv/photon/pki/ca.crt "$@"; }
# list_networks TOKEN
list_networks() {
    post https://127.0.0.1:7204/photon.prismnet.v1.Networks/ListNetworks --oauth2-bearer "$1" --json {} -w ' %{http_code}'
}
log_in() {
    post http://127.0.0.1:7280/login/LogIn --json "{\"user\": \"$1\", \"password\": \"$(cat "$released/password")\"}"
}

check_tokens() {
    prints ' 200' list_networks "$(cat "$released/lasting.token")"
    prints ' 401' list_networks "$(cat "$released/expired.token")"
    prints ' 401' list_networks "$(cat "$released/revoked.token")"
}

check_users() {
    local user
    for user in ada olga; do
        log_in $user | jq -er .token > $user.session
        eventually prints ' 200' list_networks "$(cat $user.session)"
    done
    prints 'name or password is wrong' log_in bob
}

check_append_only_key() {
    local key=$released/append-only-key.txt version
    version=$(awk '$1 == "small" { print $2; exit }' "$released/objects.txt")
    prints 200 s3_status "$key" kept/small -X PUT --data-binary appended
    prints 403 s3_status "$key" "kept/small?versionId=$version" -X DELETE
    prints AccessDenied cat body
}

# Prints a zone's records without the SOA serial, which rises when signatures are refreshed. Managed records are
# exported as comments.
normalize_zone() { sed 's/^; \(.*\) ; managed by .*/\1/' | awk '/^;/ { next } $4 == "SOA" { $7 = "" } { print }' | sort; }

check_dns() {
    local zone
    photon dns zone export example.org | normalize_zone > exported.zone
    normalize_zone < "$released/example.org.zone" | diff - exported.zone >&2
    for zone in example.org sub.example.org; do
        awk '{ printf "trust-anchors { %s static-key 257 3 %s \"%s\"; };\n", $1, $(NF - 1), $NF }' \
            "$released/$zone.ksk" > anchor
        photon dns record create $zone new A 192.0.2.7
        eventually prints '; fully validated' delv @127.0.0.1 -p 5300 -a anchor +root=$zone new.$zone
    done
}

# visit PATH OPTION...
visit() { curl --noproxy '*' -sS --max-time 30 -w ' %{http_code}' "http://127.0.0.1:8081$1" "${@:2}"; }

check_load_balancer() {
    eventually prints 'user=None 200' visit /
    prints ' 401' visit /admin
    prints ' 401' visit /admin --user ada:wrong
    prints 'user=ada 200' visit /admin --user "ada:$(cat "$released/password")"
    prints ' 403' visit /office
    ip address add 192.0.2.9/32 dev lo
    prints ' 200' visit /office --interface 192.0.2.9
}

check_deliveries() {
    eventually grep -E '^event .*in(/|%2F)pending' member.log
    photon storage object put "$released/time" events/in/new
    eventually grep -E '^event .*in(/|%2F)new' member.log
    photon notify test chat
    eventually grep '^notification ' member.log
}

check_instance() {
    prints 'instance ' photon net port list
    refused 'instance ' photon net port delete one
    eventually prints 'instance one' photon net port list
    photon vm export one one.raw
    prints "$(cat "$released/one.sha256")" sha256sum one.raw
    photon vm volume export data data.raw
    prints "$(cat "$released/data.sha256")" sha256sum data.raw
    photon vm start one
    eventually prints PROBE photon vm log one
    photon vm stop one --now
}

check_schedule() {
    photon --output json backup schedules --data /srv/photon |
        jq -e 'map([.name, .target, .every_s, .retention.last, .retention.monthly]) == [["nas", "nas", 2592000, 3, 6]]'
}

check_new_backup() {
    photon backup create nas --data /srv/photon
    prints "$(cat "$released/backup.name")" photon backup list --data /srv/photon
    photon backup verify nas --backup "$(cat "$released/backup.name")" --data /srv/photon
    restic --no-cache --repo /srv/backups --password-file "$released/passphrase" check --read-data
}

# check_cloud [--restored-disks]
check_cloud() {
    check_records_and_objects "$@"
    check_tokens
    check_users
    check_append_only_key
    check_dns
    check_load_balancer
    check_schedule
    check_instance
    check_deliveries
    if [[ $RELEASE != 56115841 ]]; then check_records_of_0_4; fi
    if has_records_of_0_5; then check_records_of_0_5 "$@"; fi
}
