#!/bin/bash
# A restore in place keeps revocations and backup targets, and can be undone.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/data.sh"

create_credentials() {
    (umask 077 && photon token create "$1" --project default --role editor > "$1.token")
    PHOTON_CONFIG=$1.toml photon context set "$1" --ca data/pki/ca.crt --token-file "$1.token" \
        --flashdns-endpoint https://127.0.0.1:7201
    field 'it["access_key"] + ":" + it["secret_key"]' storage key create > "$1.key"
}
revoke() {
    photon token revoke "$1"
    photon storage key delete "$(cut -d: -f1 "$1.key")"
}
use_token() { PHOTON_CONFIG=$1.toml photon dns zone list; }
use_key() {
    curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$(cat "$1.key")" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:9000/files/small
}
is_valid() {
    eventually use_token "$1"
    eventually use_key "$1"
}
is_invalid() {
    eventually refused 'check the token' use_token "$1"
    eventually refused 403 use_key "$1"
}

start cloud "$PHOTON" up --data data
create_credentials unchanged
create_credentials leaked
photon project create shop
shop_key=$(field 'it["access_key"]' storage key create --project shop)
back_up data 100000
revoke leaked
photon storage key delete "$shop_key"
create_credentials newer
mkdir second
photon backup target add second "$PWD/second" --data data

photon restore local --data data --dry-run 2> plan
prints 'token leaked stays revoked' cat plan
is_valid newer

photon restore local --data data --yes
undo=$(echo data/backups/*.tar.age)
is_valid unchanged
is_invalid newer
is_invalid leaked
prints second photon backup target list --data data
# A project whose key still counted could not be deleted.
eventually photon project delete shop --yes

revoke unchanged
photon restore "$undo" --data data --yes
is_valid newer
is_invalid unchanged

revoke newer
photon restore "$undo" --data data --yes
is_invalid newer

photon restore local --data data --yes --with-revoked
is_valid leaked
