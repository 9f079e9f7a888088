# shellcheck shell=bash
# The node n1 with the project shop, and the content that files refer to, at the paths that an export uses.
# METADATA selects the backend.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# by CONTEXT ARGUMENTS...: photon at the pc.
by() { as "contexts/$1/contexts" "${@:2}"; }
shop() { by shop "$@"; }

# log_in CONTEXT ROLE: for `by CONTEXT ...`, with a token of the project shop.
log_in() {
    local command
    read -ra command <<< "$(photon token create "$1" --project shop --role "$2" --login)"
    by "$1" "${command[@]:1}"
    eventually by "$1" export
}

# exits STATUS COMMAND...: leaves the output in `out` and `err`.
exits() {
    local status=0
    "${@:2}" > out 2> err || status=$?
    ((status == $1)) || { echo "exit $status instead of $1: ${*:2}: $(cat out err)" >&2 && return 1; }
}

# plan CALLER FILE [OPTIONS]: writes plan.json, and sets `consent` to the options that allow all its losses.
plan() {
    "$1" -o json diff "${@:2}" --prune > plan.json || (($? == 2)) || return
    mapfile -t consent < <(jq -r '.steps[] | select(.loses) | "--allow-destroy=" + .resource' plan.json)
}

# converge CALLER FILE [OPTIONS]: applies a file, after which nothing may differ.
converge() {
    plan "$@"
    "$1" apply "${@:2}" --prune --yes "${consent[@]}"
    exits 0 "$1" diff "${@:2}" --prune
}

# exports CALLER FILE: the project's export equals FILE.
exports() { "$1" export --name app > actual.toml && diff -u "$2" actual.toml >&2; }

# The access key in the user data of the instance web, as ID:SECRET. No API returns user data.
key_of_instance() {
    local key
    key=$(photon -o json project list | jq -er '.[] | select(.name == "shop") | "/plasmavmc/instances/" + .id')
    key+=/$(shop -o json vm show web | jq -er .id)
    n1/bin/flaredb get --raw plasmavmc "$key" | jq -er '.record.first_boot.user_data | @base64d' | sed -n 's/^key=//p'
}

# back_up: makes a full backup, from which `restore OPTIONS...` takes a resource of the project shop.
back_up() {
    if mkdir nas 2> /dev/null; then
        echo 'correct horse battery' > passphrase
        photon backup target add nas "$PWD/nas" --passphrase-file passphrase --data n1
    fi
    photon backup create nas --data n1
}
restore() { photon restore nas --project shop --data n1 --yes "$@"; }

# prepare OPERATOR...: gives the project shop a database budget and an external network.
prepare() {
    "$@" project limit shop --db-space 16M
    "$@" net create public --external --subnet 192.0.2.0/24
}

mkdir image instance certificate
truncate -s 1M image/blank.file
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.example \
    -addext 'subjectAltName=DNS:*.shop.example' -out web.crt -keyout certificate/web.key
ssh-keygen -q -t ed25519 -N '' -C ada -f ada
echo "ada:$(openssl passwd -apr1 secret)" > staff.htpasswd
cat > keyed.user-data << 'END'
#!/bin/sh
# ${var.release}
key=${access-key.app.id}:${access-key.app.secret}
END
cp "$(dirname "$0")/app.toml" .
echo 'name = "app"' > empty.toml

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 ${METADATA:+--metadata "$METADATA"}
photon project create shop
prepare photon
log_in shop editor
