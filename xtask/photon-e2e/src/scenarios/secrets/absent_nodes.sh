#!/bin/bash
# A voter and a worker are off while all secrets are replaced, and a replacement outlives its voter.
# shellcheck source=/dev/null disable=SC2154 # `methods` is checks.sh's.
. "$(dirname "$0")/checks.sh"

problems() { photon -o json doctor | jq -r '.[] | select(.check == "secrets")' || true; }
is_replaced() { photon -o json secret list | jq -e --arg name "$1" '.[] | select(.secret == $name).state == "replaced"'; }
has_ledger() { [[ -e $1/pki/secrets.json ]]; }

up
join 2 --voter
join 3 --voter
join 4
copy_secrets n1

stop n4 TERM
refused 'still replacing operator-token' on n3 secret replace operator-token --wait-s 0
eventually has_ledger n1
stop n3 KILL
end_all n3
eventually is_replaced operator-token
refused 401 use_token old/admin.token n2 "${methods[0]}"

photon secret replace all --yes 2>&1 | tee replaced
prints 'replaced ca; these nodes do not answer, and catch up when they return: n3, n4' cat replaced
eventually prints 'n4: it does not answer' problems

# The returning voter is needed for the quorum, so it must catch up without one.
stop n2 TERM
up_at n3
up_at n4
up_at n2
eventually has_no_secrets_problem
has_only_new_secrets n1 n2 n3 n4

photon pki token --dir n2/pki --name ada --role viewer
cp n2/pki/ada.token .
eventually use_token ada.token n4 "${methods[0]}"
eventually photon pki revoke --dir n3/pki --name ada
eventually refused 401 use_token ada.token n4 "${methods[0]}"
cp n1/pki/admin.token leaked.token
photon pki token --dir n1/pki --name admin --role admin --replace
for node in n1 n2 n3 n4; do eventually refused 401 use_token leaked.token $node "${methods[0]}"; done
eventually on n2 project create after
eventually has_no_secrets_problem
