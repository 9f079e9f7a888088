#!/bin/bash
# Runs every changing command of commands.txt as an operator, a user and a token, each with its own project selected.
# The project `default` has resources with the same names, and every caller would act there without a selection.
# It must not change, and gets each command last, so that all four projects are alike again before the next one.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

declare -A numbers=([default]=1 [ops]=2 [crew]=3 [robots]=4)
run=by
operator() { $run olga "$@"; }
user() { PHOTON_PROJECT=crew $run ada "$@"; }
token() { $run robot --project robots "$@"; }
# This token belongs to `default`.
stray_token() { PHOTON_PROJECT=robots $run stray "$@"; }

# first FIELD ARGUMENTS...: a field of the first row of a list in the project $p.
first() { photon --project "$p" -o json "${@:2}" | jq -er ".[0].$1"; }

# call PROJECT CALLER...: runs $command with the names of PROJECT.
# shellcheck disable=SC2034 # The commands use them.
call() {
    local p=$1 n=${numbers[$1]} zone=$1.test bucket=$1-data key=KEY-OF-$1 token=$1-ci domain=$1.example
    eval "${*:2} $command"
}

# The reads that show the effects of a command, by its first two words or else its first.
declare -A lists=(
    [apply]='net list'
    [dns]='dns zone list'
    [dns key]='dns key list default.test'
    [dns secondary]='dns secondary list default.test'
    [dns dnssec]='dns dnssec show default.test'
    [storage]='storage bucket list,storage object list default-data'
    [storage quota]='storage usage'
    [storage policy]='storage usage,storage policy show default-data'
    [db]='db list'
    [lb]='lb list,lb listener list'
    [lb member]='lb member list web'
    [lb policy]='lb policy list front'
    [lb access]='lb access list front'
    [net]='net list,net port list'
    [net group]='net group show web'
    [vm]='vm list'
    [vm forward]='lb list'
    [image]='image list'
    [restore]='storage bucket list'
    [user hand-over]='token list'
    [token]='token list'
)
for prefix in 'dns domain' 'storage '{key,webhook,event,replication} 'lb '{pool,certificate} 'net '{subnet,address-group,router,floating-ip}; do
    lists[$prefix]="$prefix list"
done
for prefix in 'vm '{volume,snapshot,template,key,group,backup}; do lists[$prefix]="vm list,$prefix list"; done

# The resources of `default` that $command could reach, without the fields that change by themselves.
state() {
    local list words group service resource
    read -r service resource _ <<< "$command"
    IFS=, read -ra group <<< "${lists[$service $resource]:-${lists[$service]:-role list}}"
    for list in "${group[@]}"; do
        read -ra words <<< "$list"
        photon --project default -o json "${words[@]}" 2> /dev/null || echo "\"exit code $?\""
    done | jq 'walk(if type == "object" then
        del(.last_used_unix_ms, .lag_s, .lag_ms, .error, .query_error, .problems, .pending_objects, .next_unix_ms) else . end)
        | walk(if . == "initial copy" or . == "copying" then "in sync" else . end)'
}

run_for_all() {
    call ops operator
    call crew user
    call robots token
}
run_for_users() {
    call ops operator
    call crew user
    call robots fails token
    call robots photon --project robots
}
run_for_operator() {
    call ops operator
    call crew fails user
    call robots fails token
    for project in crew robots; do call $project photon --project $project; done
}
run_for_absent() {
    local run=on_terminal refusal='there is no'
    call default refused "'$refusal'" operator
    [[ $command != 'vm orphan'* ]] || refusal='may not'
    for caller in user token stray_token; do call default refused "'$refusal'" $caller; done
}
run_for_once() {
    call ops operator
}
run_for_cloud() {
    for context in olga ada robot; do call ops refused "'leave out --project'" by $context --project ops; done
}
run_for_setting() {
    call crew fails user
    call robots fails token
    call ops operator
}

up
for project in ops crew robots; do photon project create $project; done
for name in olga ada; do create_user $name; done
photon role grant operator --user olga
for project in default crew; do photon role grant editor --user ada --project $project; done
log_in olga olga --project ops < olga.password
log_in ada ada --project default < ada.password
log_in_with_token robot robots
log_in_with_token stray default
for context in olga ada robot stray; do is_known $context; done

for project in "${!numbers[@]}"; do namespace "guest-$project"; done
echo 'a secret of sufficient length' > secret
ssh-keygen -q -t ed25519 -N '' -f ssh-key
printf '@ 60 SOA ns1 admin 1 3600 600 604800 60\n@ 60 NS ns1\nns1 60 A 192.0.2.1\n' > zone-file
for project in "${!numbers[@]}"; do
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$project.example" \
        -addext "subjectAltName=DNS:$project.example,DNS:*.$project.example" -out "$project.crt" -keyout "$project.key"
done
import_writer
printf 'memory: 64\ncores: 1\nboot: order=virtio0\nvirtio0: local-lvm:vm-100-disk-0\n' > guest.conf
python3 "$(dirname "$0")/../systems/make_vma.py" guest.conf virtio0=writer.raw > guest.vma
photon project create outside
photon --project outside storage bucket create offsite
photon --project outside storage key import OUTSIDE --secret-key-file secret
photon --project outside net create public --external --subnet 192.0.2.0/24
# shellcheck disable=SC2034 # The commands use them.
{
    s3=https://192.168.1.10:9000
    s3_key=(--ca n1/pki/ca.crt --access-key OUTSIDE --secret-key-file secret)
}

count=0
while IFS=': ' read -ru 3 callers command; do
    echo "== $callers: $command" >&2
    if [[ $callers == setup ]]; then
        eval "$command"
        continue
    fi
    state > before
    "run_for_$callers"
    if [[ $callers == @(all|users|operator) ]]; then
        # A restore uses the node's files, and no token.
        [[ $command == restore* ]] || call default fails stray_token
        if [[ $command =~ \$(zone|bucket|key|token|domain|\(first) ]]; then
            call default fails operator
            call default fails user
        fi
    fi
    state > after
    diff before after >&2
    if [[ $callers == @(all|users|operator) ]]; then call default photon --project default; fi
    count=$((count + 1))
done 3< <(grep '^[a-z]' "$(dirname "$0")/commands.txt")
echo "$count commands left the unselected project unchanged" > notes
