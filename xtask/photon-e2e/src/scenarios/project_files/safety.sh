#!/bin/bash
# An editor applies a file of most kinds. Mistakes, stale plans and unnamed losses change nothing.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# rejects SED_SCRIPT TEXT...: the edited file is refused with each TEXT, and the project stays empty.
rejects() {
    sed "$1" app.toml > wrong.toml
    refused wrong.toml: shop apply wrong.toml --yes
    for text in "${@:2}"; do prints "$text" cat refusal.log; done
    exports shop nothing.toml
}
line_of() { grep -n -m1 "$1" app.toml | cut -d: -f1; }

shop export --name app > nothing.toml
rejects 's/^memory/memroy/' "wrong.toml:$(line_of ^memory):" 'did you mean "memory"'
rejects 's/^image = "blank"/image = "blnk"/' "wrong.toml:$(line_of ^image):" 'did you mean "blank"'
# Only PrismNET can find this mistake, in a network that does not exist yet.
rejects 's/back,group/back,address=10.9.9.9,group/' 10.9.9.9
photon project limit shop --networks 1
rejects '/^\[router/i [network.second]' 'may have 1 network'
photon project limit shop --networks 10

exits 2 shop diff app.toml
cat out err > printed
exits 0 shop apply app.toml --yes
cat out err >> printed
exits 0 shop apply app.toml --yes
prints 'No changes.' cat out err
shop -o json project show | jq -e 'any(.resources[]; .kind == "instance" and .name == "web" and .file == "app")'
shop export > applied.toml
secrets=(-e 'PRIVATE KEY' -e "$(cut -d: -f2 staff.htpasswd)")
if [[ -z ${METADATA:-} ]]; then secrets+=(-e "$(key_of_instance | cut -d: -f2)"); fi
exits 1 grep -F "${secrets[@]}" printed applied.toml

log_in viewer viewer
exits 0 by viewer diff app.toml
exits 2 by viewer diff app.toml --var size=2M
fails by viewer apply app.toml --var size=2M --yes

refused '--allow-destroy instance.web' shop apply app.toml --var release=2 --yes
refused '--allow-destroy volume.data' shop apply empty.toml --prune --yes
shop apply empty.toml --yes
exports shop applied.toml

shop net update back --description first
plan shop app.toml
shop net update back --description second
refused 'changed since' shop apply app.toml --prune --yes --if-plan "$(jq -r .plan plan.json)"
prints second shop -o json net show back
converge shop app.toml --var release=2

# These take the names of the file's resources, or belong to another file.
shop vm key delete ada --yes
shop vm key import ada.pub --name ada
shop db delete carts --yes
shop db create carts --size 1M
printf 'name = "other"\n[network.other]\n' > other.toml
converge shop other.toml
converge shop empty.toml
shop -o json project show > remaining.json
jq -r '.resources[] | select(.kind != "security-group" and .kind != "rule") | "\(.kind).\(.name)"' remaining.json |
    sort | diff - <(printf '%s\n' namespace.carts network.other ssh-key.ada) >&2
stop n1 TERM
