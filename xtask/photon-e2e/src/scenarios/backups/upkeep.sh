#!/bin/bash
# Commands, kills, damage, a trial restore and restic in the order that SEED gives. No step damages more.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase RESTIC_PASSWORD_FILE=$PWD/passphrase RESTIC_REPOSITORY=repository
export LC_ALL=C
RANDOM=$((SEED % 32768))

# attempt COMMAND...: a command may fail only because of the damage.
attempt() { "$@" > attempt.log 2>&1 || { [[ -e damaged ]] && prints damaged cat attempt.log; }; }
killed() {
    python3 "$(dirname "$0")/kill_at.py" "$1" $((RANDOM % 2 + 1)) "$PHOTON" backup "${@:2}" --data n1
}
change() { put_random files "object-$((RANDOM % 6))" 100K; }

step_backup() { change && attempt backup schedule nas --keep 2; }
step_killed_backup() { change && attempt killed 'repository/data/*/*' schedule nas --keep 2; }
step_prune() { attempt backup prune nas; }
step_killed_prune() { attempt killed 'repository/index/*' prune nas; }
step_repair() { attempt backup verify nas --repair; }
step_killed_repair() { attempt killed 'repository/index/*' verify nas --repair; }

step_damage() {
    local pack
    pack=$(find repository/data -type f ! -name '*.*' -printf '%s %p\n' | sort -n | tail -1)
    printf 'rotten' | dd of="${pack#* }" bs=1 seek=$((${pack%% *} * RANDOM / 32768)) conv=notrunc status=none
    touch damaged
}

step_restic() {
    restic --no-cache backup --stdin < input &
    local laptop=$!
    exec 3> input
    echo "$RANDOM" | tee laptop >&3
    eventually compgen -G 'repository/locks/*'
    refused 'in use by restic' backup prune nas
    exec 3>&-
    wait "$laptop"
}

step_trial_restore() {
    local name
    step_repair
    name=$(query .name create nas)
    stop n1 TERM
    mv n1 original
    photon restore ./repository --backup "$name" --data n1
    start n1 "$PHOTON" up --data n1
    has files/object-0 object-0
    attempt backup schedule nas --keep 1
    stop n1 TERM
    rm -r n1
    mv original n1
    start n1 "$PHOTON" up --data n1
}

# Reads all backups, and writes their names and their damaged resources.
survey() {
    attempt backup verify nas
    grep -o '^photon-[^ ]*' attempt.log | sort -u > names
    sed -En 's/^(photon-[^ ]*) is damaged: ([^:]*):.*/\1 \2/p' attempt.log | sort -u > losses
}

mkfifo input
start n1 "$PHOTON" up --data n1
photon storage bucket create files
for number in {0..5}; do put_random files "object-$number" 100K; done
add_target nas "$PWD/repository"
step_backup
survey
cp names own

steps=(damage trial_restore)
for _ in 1 2; do steps+=(backup backup restic prune repair killed_{backup,prune,repair}); done
while ((${#steps[@]})); do
    pick=$((RANDOM % ${#steps[@]}))
    step=${steps[pick]}
    steps=("${steps[@]:0:pick}" "${steps[@]:pick+1}")
    echo "step: $step"
    mv names names.before
    mv losses losses.before
    "step_$step"
    survey
    [[ $step != *backup ]] || comm -13 names.before names >> own
    head -n -2 own > expired
    comm -23 names.before names | comm -23 - expired | diff /dev/null -
    [[ $step == damage ]] || comm -13 losses.before losses | join - names.before | diff /dev/null -
done

step_repair
survey
cut -d' ' -f1 losses | uniq | while read -r name; do attempt backup delete "$name" --yes; done
backup prune nas
restic --no-cache check --read-data
restic --no-cache dump --path /stdin latest stdin | cmp laptop -
stop n1 TERM
