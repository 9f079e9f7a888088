# shellcheck shell=bash
# FiberLB's health checks: b has more silent members than the node has slots.

checks_skipped() { curl -fsS http://127.0.0.1:7303/metrics | awk '/^fiberlb_checks_skipped_total/ { print $NF }'; }
checks_skipped_exceed() { (($(checks_skipped) > $1)); }
checks_visit() { at pc curl -fsS -m 20 http://192.168.1.10:8005/; }

# The slots are an eighth of the open file limit.
checks_max=256
stop n1 TERM
start n1 prlimit --nofile=$((checks_max * 8)) "$PHOTON" up --data n1 --name n1 --address 192.168.1.10
wait_for_bystander
touch site/health
as a lb create checked --listen 8005 --member 10.1.0.10:8080@shop --check http:/health --check-interval-ms 500 --fail-open false
eventually checks_visit

at router ip route add blackhole 198.51.100.9
as b lb create checked --listen 8006
for ((pool = 0; pool * 20 <= checks_max; pool++)); do
    as b lb pool create checked "silent-$pool" --member=198.51.100.9:{1..20} \
        --check tcp --check-interval-ms 10000 --check-timeout-ms 10000 --no-wait > /dev/null
done
eventually checks_skipped_exceed 0

rm site/health
eventually refused 503 checks_visit
touch site/health
eventually checks_visit
unaffected 'health checks'
eventually checks_skipped_exceed "$(checks_skipped)"
# b's share is half. The margin is for checks that end and begin while ss lists them.
(($(ss -Htn state syn-sent 'dst 198.51.100.9' | wc -l) < checks_max * 3 / 4))
for project in a b; do as $project lb delete checked --cascade --yes; done
at router ip route delete blackhole 198.51.100.9
restart
