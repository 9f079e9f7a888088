# shellcheck shell=bash
# Helpers for a cloud named `cloud` in the directory `data`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
declare -A pids

export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse' > passphrase
head -c 100000 /dev/urandom > payload

up() { start cloud "$PHOTON" up --data data "$@"; }
resolves() { prints hostmaster dig @127.0.0.1 -p 5300 +short +tries=1 SOA "$1"; }

# create NAME: a zone, and a bucket with an object.
create() {
    photon dns zone create "$1.test"
    photon storage bucket create "$1"
    photon storage object put payload "$1/object"
}

# serves NAME
serves() {
    eventually prints "$1.test" photon dns zone list
    eventually resolves "$1.test"
    eventually has "$1/object" payload
}

# swap STORE OLD [NEW]: moves a running store's directory to OLD and NEW into its place, and has it restarted.
swap() {
    local pid
    pid=$(pgrep -P "${pids[cloud]}" -x "$1")
    kill -STOP "$pid"
    mv "data/$1-1" "$2"
    [[ -z ${3:-} ]] || mv "$3" "data/$1-1"
    kill -KILL "$pid"
}

# reports SERVICE TEXT: `photon doctor` has an error about the service's database.
reports() {
    refused '' photon --output json doctor || return
    photon --output json doctor > findings.json || [[ -s findings.json ]] || return
    jq -e --arg service "$1" --arg text "$2" 'any(.level == "error" and .check == "database"
        and (.subject | startswith($service)) and (.found | contains($text)) and (.fix | contains("photon restore")))' findings.json
}

# The finding of the last `reports` is the only error.
is_only_error() { jq -e 'map(select(.level == "error")) | length == 1' findings.json; }
