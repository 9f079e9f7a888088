# shellcheck shell=bash
# FiberLB's running ACME orders. The CA never answers, so each order holds one connection for 30 seconds.

orders_are() { (($(ss -Htn state established 'dport = 14001' | wc -l) == $1)); }

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=orders \
    -addext subjectAltName=IP:198.51.100.7 -addext basicConstraints=CA:FALSE -keyout orders.key -out orders.crt
in_background far socat -u OPENSSL-LISTEN:14001,fork,backlog=16,cert=orders.crt,key=orders.key,verify=0 /dev/null 2> orders.log
sed -i '/^\[acme\]/,/^ca = /d' n1/config/fiberlb.toml
printf '\n[acme]\ndirectory = "https://198.51.100.7:14001/dir"\nca = "%s"\n' "$PWD/orders.crt" >> n1/config/fiberlb.toml
restart

# Only a project with an HTTPS listener sends orders.
as a lb create ordering --listen 8005 --certificate orders.crt --key orders.key
as b lb create ordering --listen 8006 --certificate orders.crt --key orders.key
for name in order-{1..12}; do as b lb certificate create "$name" --acme "$name.b.test" --no-wait; done
WITHIN=10 eventually orders_are 4
as a lb certificate create order --acme www.a.example --no-wait
WITHIN=10 eventually orders_are 5
unaffected 'running certificate orders'

for name in order-{1..12}; do as b lb certificate delete "$name" --yes; done
as a lb certificate delete order --yes
for project in a b; do as $project lb delete ordering --cascade --yes; done
release
