#!/bin/bash
# The only node's clock jumps ahead, while it runs and across a restart. Lifecycle rules and locks ignore it.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/clocks.sh"
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
export LIGHTNINGSTOR__LIFECYCLE__INTERVAL_S=1
own_clock n1
start n1 "$PHOTON" up --data n1
key=$(photon -o json storage key create | jq -r '.access_key + ":" + .secret_key')

# s3 METHOD PATH [OPTIONS]
s3() {
    curl -sS --fail-with-body -m 30 --aws-sigv4 aws:amz:us-east-1:s3 --user "$key" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X "$1" "http://127.0.0.1:9000/$2" "${@:3}"
}
# put PATH BODY [OPTIONS]
put() { s3 PUT "$1" -d "$2" -H "Content-MD5: $(printf %s "$2" | openssl md5 -binary | base64)" "${@:3}"; }
rule() { echo "<Rule><Status>Enabled</Status><Filter><Prefix>$1</Prefix></Filter><Expiration>$2</Expiration></Rule>"; }
# An object that is always due shows when the rules have run.
rules_have_run() {
    eventually put files/probe text
    eventually refused NoSuchKey s3 GET files/probe
}
nothing_has_expired() {
    rules_have_run
    rules_have_run
    s3 GET files/log
    refused AccessDenied s3 DELETE "files/locked?versionId=$version"
}

s3 PUT files -H 'x-amz-bucket-object-lock-enabled: true'
rules=$(rule log '<Days>2</Days>')$(rule probe '<Date>2020-01-01T00:00:00Z</Date>')
put 'files?lifecycle=' "<LifecycleConfiguration>$rules</LifecycleConfiguration>"
put files/log text
version=$(put files/locked text -w '%header{x-amz-version-id}' -H 'x-amz-object-lock-mode: COMPLIANCE' \
    -H "x-amz-object-lock-retain-until-date: $(date -u -d tomorrow +%FT%TZ)")

set_clock n1 $((10 * 86400))
nothing_has_expired
stop n1 TERM
start n1 "$PHOTON" up --data n1
nothing_has_expired

# The operator accepts the new time.
stop n1 TERM
rm n1/lightningstor/clock.json
start n1 "$PHOTON" up --data n1
eventually refused NoSuchKey s3 GET files/log
s3 DELETE "files/locked?versionId=$version"
