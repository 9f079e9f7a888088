# shellcheck shell=bash
# Helpers of the backup scenarios. The first voter's data directory is n1.
echo 'correct horse' > passphrase

backup() { photon backup "$@" --data n1; }
# query FILTER ARGUMENTS...: applies jq to the output of a backup command.
query() { backup "${@:2}" --output json | jq -er "$1"; }
add_target() { backup target add "$@" --passphrase-file passphrase; }

# put_random BUCKET NAME SIZE: uploads a new file, and keeps it under that name.
put_random() {
    head -c "$3" /dev/urandom > "$2"
    photon storage object put "$2" "$1/$2"
}

findings() { photon doctor || true; }
lacks_finding() { [[ $(findings) != *"$1"* ]]; }
