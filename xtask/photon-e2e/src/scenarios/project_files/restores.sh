#!/bin/bash
# Each resource of a random file that can be restored alone is deleted and restored. The file must then find no
# difference, and still own the resource. A kind needs an entry in KINDS and a function delete_KIND.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

KINDS=(bucket namespace zone instance volume)
delete_bucket() { shop storage bucket delete "$1" --recursive --yes; }
delete_namespace() { shop db delete "$1" --yes; }
delete_zone() { photon dns zone delete "$1" --force --yes; }
# A volume that outlived it would stay, and the restore would list that.
delete_instance() {
    local volumes volume
    volumes=$(shop -o json vm show "$1" | jq -r '.volumes[] | select(.ends_with_instance | not) | .volume_id')
    shop vm delete "$1" --yes
    for volume in $volumes; do shop vm volume delete "$volume" --yes; done
}
delete_volume() { shop vm volume delete "$1" --yes; }

# pick KIND: one of the file's resources. An attached volume is restored with its instance.
pick() {
    python3 -c 'import random, sys, tomllib
random.seed(sys.argv[2])
file = tomllib.load(sys.stdin.buffer)
attached = [instance.get("volume") for instance in file["instance"].values()]
print(random.choice([name for name in sorted(file[sys.argv[1]]) if name not in attached]))' "$1" "$SEED-$round" < random.toml
}
# owned: what the file would delete if it were empty.
owned() { plan shop empty.toml && jq -r '.steps[].resource' plan.json | sort; }

for round in 1 2 3; do
    python3 "$(dirname "$0")/generate.py" "$SEED-$round" > random.toml
    printf '\n[volume.spare]\nsize = "1M"\ndescription = "round %s"\n' "$round" >> random.toml
    converge shop random.toml
    owned > owned.txt
    back_up
    for kind in "${KINDS[@]}"; do
        name=$(pick "$kind")
        echo "== $kind $name of round $round" >&2
        "delete_$kind" "$name"
        restore "--$kind" "$name" 2>&1 | tee restore.log >&2
        fails grep 'Not as in the backup' restore.log
        eventually exits 0 shop diff random.toml --prune
        owned | diff owned.txt -
    done
    # A copy belongs to no file.
    restore --bucket "$(pick bucket)" --as "copy-$round"
    restore --namespace "$(pick namespace)" --as "copy-$round"
    owned | diff owned.txt -
done
stop n1 TERM
