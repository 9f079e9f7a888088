# shellcheck shell=bash
# Helpers of the scenarios of `photon why`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# verdict served|OUTCOME:LAYER ARGUMENTS...: also checks the exit code, and leaves the report in why.json.
# With AS, a tenant asks.
verdict() {
    local code=0 expected="$1 1" caller=(photon)
    [[ $1 != served ]] || expected='served 0'
    [[ -z ${AS:-} ]] || caller=(as "$AS")
    "${caller[@]}" -o json why "${@:2}" > why.json || code=$?
    [[ "$(jq -r 'if .is_served then "served" else "\(.cause.outcome):\(.cause.layer)" end' why.json) $code" == "$expected" ]] ||
        { echo "expected $*, but it exited with $code: $(jq -c . why.json)" >&2 && return 1; }
}

# has_step LAYER OUTCOME
has_step() { prints "$1 $2" jq -r '.steps[] | "\(.layer) \(.outcome) \(.message)"' why.json; }

# certificate NAME HOSTS: writes NAME.pem with its key.
certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -addext "subjectAltName=DNS:${2//,/,DNS:}" \
        -keyout - 2> openssl.log > "$1.pem"
}
