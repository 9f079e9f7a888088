#!/bin/bash
# A QEMU that does not answer is reported, ends at once on request, and is restarted only with --recovers.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
# A boot sector that halts.
{ printf '\xf4\xeb\xfd' && head -c 507 /dev/zero && printf '\x55\xaa'; } > idle.raw
truncate -s 1M idle.raw
photon image import idle.raw --name idle
declare -A ids hung
qemu() { pgrep -f "^[^ ]*qemu-system.*${ids[$1]}"; }
launch() {
    photon vm launch idle "$1" --memory 64M --no-network "${@:2}"
    ids[$1]=$(of "$1" .id)
}
freeze() {
    hung[$1]=$(qemu "$1")
    kill -STOP "${hung[$1]}"
}
is_unknown() { of "$1" '.state == "UNKNOWN" and (.reason | contains("does not answer"))'; }
is_running() { of "$1" '.state == "RUNNING"'; }
is_replaced() { [[ $(qemu "$1") != "${hung[$1]}" ]] && is_running "$1"; }
doctor() { photon doctor 2>&1 || true; }

launch plain
launch other
launch unadopted --recovers
launch adopted --recovers

echo 'A QEMU hangs while PlasmaVMC restarts, and the others afterwards.' >&2
freeze unadopted
service=$(process n1 'plasmavmc serve')
kill_and_wait "$service"
eventually is_unknown unadopted
eventually is_running adopted
for instance in adopted plain other; do freeze $instance; done
frozen_at=$SECONDS
for instance in adopted plain other; do eventually is_unknown $instance; done
eventually prints 'instance plain hangs: its QEMU does not answer' doctor

echo 'An answer ends the report.' >&2
kill -CONT "${hung[other]}"
eventually is_running other

echo 'A forced restart or stop does not wait for the pending command, which has a minute.' >&2
freeze other
eventually is_unknown other
timeout 20 "$PHOTON" vm restart other --now
eventually is_replaced other
freeze other
eventually is_unknown other
timeout 20 "$PHOTON" vm stop other --now
fails qemu other

echo 'Only instances with --recovers are restarted.' >&2
WITHIN=150 eventually is_replaced adopted
((SECONDS - frozen_at >= 120))
prints 'did not answer for two minutes' of adopted .reason
eventually is_replaced unadopted
[[ $(qemu plain) == "${hung[plain]}" ]]
is_unknown plain
photon vm delete plain
eventually fails prints 'does not answer' doctor
