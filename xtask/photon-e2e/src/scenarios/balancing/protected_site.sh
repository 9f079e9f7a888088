# shellcheck shell=bash
# The site app.example of the project `shop`, with a self-signed certificate and a member at the pc.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# run_server member|auth PORT
run_server() {
    nsenter --net=/run/netns/pc python3 "$(dirname "$0")/../balancing/access_servers.py" "$@" &> "$1.err" &
    # shellcheck disable=SC2034 # It is common.sh's.
    pids[$1]=$!
    eventually curl -sS -o /dev/null "http://192.168.1.20:$2/"
}
# certificate NAME HOST...
certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.pem" \
        -addext "subjectAltName=$(printf 'DNS:%s\n' "${@:2}" | paste -sd,)" 2> /dev/null
}
# visit URL [CURL OPTIONS]
visit() { curl -sSgk -m 30 --path-as-is --connect-to ::192.168.1.10: -w ' status=%{http_code}' "$@"; }
shop() { photon lb --project shop "$@"; }
# Spellings of paths below /private.
# shellcheck disable=SC2034 # The scenarios use it.
paths=(private private/ PRIVATE/a /private/a ./private/a x/../private/a %70rivate/a %2570rivate/a private%2fa 'private\a'
    x/%2e%2e/private/a x/..%2fprivate/a x/%252e%252e/private/a 'x/..;/private/a' 'private;x/a' ';x/private/a' %5cprivate/a
    private./a private%20/a private%00 'private?' private/health/../a private/health/..%2fa private/health/%252e%252e/a
    private/healthy 'private/health;/../a')

run_server member 8080
up
photon project create shop
certificate app app.example admin.example
shop site add app.example,admin.example --member 192.168.1.20:8080 --certificate app.pem --key app.key
