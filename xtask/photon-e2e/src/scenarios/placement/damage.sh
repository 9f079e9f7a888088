#!/bin/bash
# Two nodes mirror their objects. `node check` and `doctor` notice when a copy is damaged or gone.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/disks.sh"

# predicts OUTCOME NODE: the outcome for the bucket itself, apart from the quorum.
predicts() {
    photon -o json node check "$2" > check.json || true
    cat check.json
    jq -se --arg outcome "$1" '.[0].impacts | map(select(.kind == "objects"))
        | all(.outcome != "unknown") and (map(select(.name == "files"))[0].outcome // "unaffected") == $outcome' check.json
}
reports() { { photon -o json doctor || true; } | jq -se --arg kind "$1" '.[0] | any(.check == $kind and .level == "error")'; }
damage() { shred --iterations 1 --exact "$1".disk/extents/*.extent; }
restart_n1() {
    stop n1 TERM
    LIGHTNINGSTOR__DISKS__FOLDERS="[\"$PWD/n1.disk\"]" up
}

# Unrecognizable files are kept, so the repair needs space for a second copy.
small_disk n1 128
up
small_disk n2 64
join 2
eventually disks_are_settled 2
upload_objects
predicts unaffected n2

echo 'Damage on a full disk cannot be repaired.'
restart_n1
leave_free -8 n1
damage n1
photon storage doctor --data || true
eventually predicts lost n2
eventually reports objects-unprotected
refused 'do not switch n2 off' photon node maintenance n2
rm n1.disk/filler
eventually predicts unaffected n2
eventually fails reports objects-unprotected

echo 'A disk is emptied while its node runs.'
rm -r n1.disk/extents/*
eventually reports disk-missing
restart_n1
eventually predicts lost n2

echo 'Damage to the last copy is a problem, and no longer an impact.'
damage n2
fails photon storage doctor --data
eventually reports objects-lost
eventually predicts unaffected n2
