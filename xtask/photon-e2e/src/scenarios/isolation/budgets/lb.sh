# shellcheck shell=bash
# FiberLB's budgets.

lb_drops() { curl -fsS http://127.0.0.1:7303/metrics | awk '/reason="project_budget"/ { sum += $NF } END { print sum + 0 }'; }
lb_drops_exceed() { (($(lb_drops) > $1)); }

photon project limit b --lb-connections 4
as b lb create busy --listen 8002,8002/udp --member 198.51.100.7:80 --check none
hold pc 192.168.1.10 8002 8
eventually lb_drops_exceed 3
drops=$(lb_drops)
echo flow | at pc socat -u - UDP:192.168.1.10:8002
eventually lb_drops_exceed "$drops"
unaffected 'load balancer connections and UDP flows'
as b lb delete busy --cascade --yes
release
photon project limit b --lb-connections 0

photon project limit b --host-names 2
as b lb create names --listen 80 --host one.b.test,two.b.test
refused 'budget of host names is 2' as b lb create more --listen 80 --host three.b.test
as a lb create names --listen 80 --host www.a.example
unaffected 'host names'
for project in a b; do as $project lb delete names --cascade --yes; done
photon project limit b --host-names 1000

photon lb address-pool create lan --range 192.168.1.200-192.168.1.201 --interface eth0
as b lb create pooled --address-pool lan --listen 8002 --no-wait
refused 'budget of addresses from this pool is 1' as b lb create more --address-pool lan --listen 8002
as a lb create pooled --address-pool lan --listen 8002 --no-wait
unaffected 'load balancer addresses'
for project in a b; do as $project lb delete pooled --cascade --yes; done
photon lb address-pool delete lan

# Neither project has an HTTPS listener, so the orders are counted but never sent.
printf '\n[acme]\ndirectory = "https://127.0.0.1:14000/dir"\nca = "%s"\n' "$PWD/n1/pki/ca.crt" >> n1/config/fiberlb.toml
# shellcheck disable=SC2154 # It is common.sh's.
kill -USR2 "${pids[n1]}"
eventually as a lb certificate create ordered --acme www.a.example --no-wait
photon project limit b --acme-orders 1
as b lb certificate create ordered --acme one.b.test --no-wait
refused 'orders per day is 1' as b lb certificate create more --acme two.b.test --no-wait
as a lb certificate update ordered --acme shop.a.example --no-wait
unaffected 'certificate orders'
for project in a b; do as $project lb certificate delete ordered --yes; done
photon project limit b --acme-orders 100
