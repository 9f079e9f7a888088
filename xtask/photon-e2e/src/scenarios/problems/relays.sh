#!/bin/bash
# Mail passes relays with either login mechanism, and one without TLS only on request.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

photon pki init --dir tls --cluster mail
photon pki issue --dir tls --service smtp --node 1 --address 127.0.0.1
spawn relays /usr/bin/python3 -B "$(dirname "$0")/relays.py" tls/smtp-1.{crt,key}
start n1 "$PHOTON" up --data n1
eventually prints ':588 ' ss -Hltn
echo 's3cret word' > password
login=(--user cloud --password-file password --ca tls/ca.crt)
add() { photon notify add "$1" --from cloud@example.org --to ops@example.org --smtp "${@:2}"; }

add login smtp://127.0.0.1 "${login[@]}"
add plain smtp://127.0.0.1:588/out.example.net "${login[@]}"
add local smtp+plain://127.0.0.1
photon notify test
prints out.example.net cat mail.jsonl

refused 'needs TLS' add exposed smtp+plain://127.0.0.1 "${login[@]}"
add downgraded smtp://127.0.0.1:25
refused STARTTLS photon notify test downgraded
