# shellcheck shell=bash
# Users who type at the pc of the mock LAN. Each context has its own contexts file and token.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# by CONTEXT ARGUMENTS...: at the pc, or in the namespace AT.
by() { PHOTON_CONFIG=$PWD/contexts/$1/contexts.toml at "${AT:-pc}" "$PHOTON" --timeout-s 60 "${@:2}"; }
# create_user NAME: its password is then in NAME.password.
create_user() { photon user create "$1" > "$1.password"; }
# log_in CONTEXT USER [OPTIONS]: with the password on stdin.
log_in() {
    local command
    read -ra command <<< "$(photon login --print | sed 's/ --token .*//')"
    by "$1" "${command[@]:1}" --user "${@:2}"
}
session_of() { cat "contexts/$1/logins/remote/token"; }
has_ended() { eventually refused 'your session has ended' by "$1" net list; }
# from NAMESPACE CURL_ARGUMENTS...
from() { at "$1" curl -sS --cacert n1/pki/ca.crt "${@:2}"; }
