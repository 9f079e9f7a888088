#!/bin/bash
# A target's passphrase is replaced despite kills. An older backup is then restored without its secrets.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/../isolation/system_project.sh"
. "$(dirname "$0")/common.sh"

restic_with() { restic --no-cache --repo repository --password-file "$@"; }
key_count() { find repository/keys -type f ! -name '*.*' | wc -l; }
kill_at() { prints killed python3 "$(dirname "$0")/kill_at.py" "$@"; }
secrets() { (cd n1/pki && sha256sum ca.crt ca.key admin.token tokens.toml gossip.key sealing.toml images-key.json secrets.json); }

start n1 "$PHOTON" up --data n1
eventually prints 200 s3_status n1/pki/images-key.json plasmavmc
add_target nas "$PWD/repository"
older=$(query .name create nas)
for name in colleague abandoned replacement; do echo "$name horse" > "$name"; done
restic_with passphrase key add --new-password-file colleague

replace=("$PHOTON" backup target passphrase nas --data n1 --passphrase-file)
refused 'one line of 8' "${replace[@]}" /dev/null
prints 'already has' "${replace[@]}" passphrase
kill_at 'repository/keys/*[0-9a-f]' 1 "${replace[@]}" abandoned
query 'length == 1' list nas
backup prune nas

# restic's lock stops the command after the cloud has stored the passphrase.
mkfifo input
restic_with colleague backup --stdin < input &
laptop=$!
exec 3> input
eventually compgen -G 'repository/locks/*'
refused 'the old one still works' "${replace[@]}" replacement
echo data >&3
exec 3>&-
wait "$laptop"
query 'length == 1' list nas

"${replace[@]}" replacement --yes 2> advice
prints 'master key is unchanged' cat advice
(($(key_count) == 2))
refused 'wrong password' restic_with passphrase snapshots
refused 'wrong password' restic_with abandoned snapshots
restic_with colleague snapshots
restic_with replacement check

cp n1/pki/images-key.json old-images-key.json
photon secret replace all --yes
secrets > before
photon restore nas --backup "$older" --with-revoked --data n1 --yes
secrets | diff before -
eventually prints 200 s3_status n1/pki/images-key.json plasmavmc
prints 403 s3_status old-images-key.json plasmavmc
newer=$(query .name create nas)
[[ ${newer%-*} == "${older%-*}" ]]

# On a new host, the older backup has the earlier passphrase of its target.
stop n1 TERM
rm -r n1
photon restore ./repository --backup "$older" --passphrase-file replacement --data n1
start n1 "$PHOTON" up --data n1
refused 'wrong passphrase' backup create nas
backup target add nas "$PWD/repository" --passphrase-file replacement
newer=$(query .name create nas)
[[ ${newer%-*} == "${older%-*}" ]]
stop n1 TERM
