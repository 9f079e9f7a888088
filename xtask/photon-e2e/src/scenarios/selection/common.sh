# shellcheck shell=bash
# shellcheck source=/dev/null
. "$(dirname "$0")/../users/common.sh"

# on_terminal CONTEXT ARGUMENTS...: like `by`, and answers a question with no.
on_terminal() {
    PHOTON_CONFIG=$PWD/contexts/$1/contexts.toml at pc \
        script -qec "$(printf '%q ' "$PHOTON" --request-timeout 1m "${@:2}")" /dev/null <<< n
}

# log_in_with_token CONTEXT PROJECT
log_in_with_token() {
    local command
    read -ra command <<< "$(photon token create "$1" --project "$2" --role editor --login)"
    by "$1" "${command[@]:1}"
}

# is_known CONTEXT: every service accepts its token or session.
is_known() { eventually by "$1" project show; }
