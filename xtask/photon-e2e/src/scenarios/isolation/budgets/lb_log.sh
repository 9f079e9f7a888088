# shellcheck shell=bash
# FiberLB's access log: b's requests rotate only b's files.

log_has() { grep -rq "$1" "$(find n1 -name access-logs)"; }
# Logs 1 MiB, and succeeds once b's first entry is gone.
log_displace() {
    at pc curl -sS "http://192.168.1.10:8004/$(printf '%02000d' 0)[1-500]" > /dev/null || return
    fails log_has first-of-b
}

sed -i '1i access_log_bytes_max = 1048576' n1/config/fiberlb.toml
restart
as a lb create logged --listen 8003 --access-log
as b lb create logged --listen 8004 --access-log
at pc curl -sS http://192.168.1.10:8003/first-of-a http://192.168.1.10:8004/first-of-b
eventually log_has first-of-b
eventually log_displace
prints first-of-a as a lb logs logged
unaffected 'access log'
for project in a b; do as $project lb delete logged --cascade --yes; done
