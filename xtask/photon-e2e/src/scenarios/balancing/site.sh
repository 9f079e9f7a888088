# shellcheck shell=bash
# Members for the public site scenarios: nginx on the pc, at two addresses. Each reports what it received.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

at pc ip address add 192.168.1.21/24 dev eth0
cat > nginx.conf << 'END'
user root; daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    log_format host '$http_host';
    access_log off; underscores_in_headers on;
    server {
        listen 80;
        location / { return 200 "$server_addr $request_uri host=$http_host user=$http_x_user ip=$http_x_real_ip\n"; }
        location /named { access_log checked.log host; return 200; }
        location /broken { return 500; }
        location /primary { root .; try_files /$server_addr.primary =503; }
    }
}
END
at pc nginx -p "$PWD" -c nginx.conf &> nginx.log &

# get PORT/PATH [CURL OPTIONS]
get() { curl -sSg -m 20 --path-as-is "${@:2}" "http://192.168.1.10:$1"; }
status() { get "$@" -o /dev/null -w '%{http_code}'; }
# holds FILTER ARGUMENTS...: a jq condition over the JSON of `photon lb`.
holds() { photon -o json lb "${@:2}" > held.json && { jq -e "$1" held.json || ! cat held.json; }; }
# Sends a request on the open connection 3.
is_alive() { (printf 'GET / HTTP/1.1\r\nHost: a\r\n\r\n' >&3) && timeout 20 grep -q -m1 host=a <&3; }

# Has `photon up` replace FiberLB.
reload() {
    # shellcheck disable=SC2154 # It is common.sh's.
    kill -USR2 "${pids[n1]}"
    eventually grep -rq --include='fiberlb*.log' 'has taken over' n1
    eventually photon lb list
}
