#!/bin/bash
# The problems of sites, instances and public ports, and who sees them.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"

show() { photon lb show "$1" 2>&1; }
# issue END: a certificate that is valid from a year ago.
issue() {
    : > index.txt
    printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index.txt\nserial=serial\npolicy=any\ncopy_extensions=copy\n[any]\ncommonName=supplied\n' > ca.cnf
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=secure.test \
        -addext subjectAltName=DNS:secure.test -keyout site.key -out site.csr
    openssl ca -batch -notext -config ca.cnf -selfsign -keyfile site.key -in site.csr -out site.crt -outdir . -md sha256 \
        -create_serial -startdate "$(date -ud '-1 year' +%y%m%d%H%M%SZ)" -enddate "$(date -ud "$1" +%y%m%d%H%M%SZ)"
}
# replace_certificate NAME END
replace_certificate() {
    issue "$2"
    photon lb certificate update "$1" --certificate site.crt --key site.key
}
renew_by_hand() {
    prints 'certificate secure of load balancer secure expires' show secure
    replace_certificate secure '1 year'
}
order_from_absent_ca() {
    photon lb acme enable --directory https://192.168.1.20:9/dir --roots n1/pki/ca.crt
    photon lb create ordered --listen 443 --acme ordered.test --member 192.168.1.20:80 --no-wait
}
start_member() {
    prints 'has no healthy member' show wiki
    unblock pc
}
take_port() {
    serve n2 8083
    port_holder=$!
    fails photon lb create partial --listen 8083 --member 192.168.1.20:80 --dns-name partial.ports.test
}
free_port() {
    prints 192.168.1.10 photon dns record list ports.test
    omits 192.168.1.11 photon dns record list ports.test
    kill "$port_holder"
    eventually prints 192.168.1.11 photon dns record list ports.test
    photon lb delete partial --cascade --yes
}
strand_pool() {
    photon lb address-pool create stranded --range 192.168.1.240-192.168.1.240 --interface eth7
    photon lb create stranded --address-pool stranded --listen 8084 --member 192.168.1.20:80 --no-wait
}
disable_deployer() {
    local login
    photon user create deployer > deployer.password
    photon role grant editor --user deployer --project default
    read -ra login <<< "$(photon login --print | sed 's/--token .*//')"
    as deployer "${login[@]:1}" --user deployer < deployer.password
    printf 'name = "keys"\naccess-key.uploads.secret-file = "uploads.json"\n' > keys.toml
    eventually as deployer apply keys.toml --yes
    photon user disable deployer
}
open_ports() {
    eventually doctor_says 'map(select(.check == "public-port").subject)
        | length == 3 and contains(["S3 on n2", "DNS on n2", "default/named"])'
    unblock n2
}
is_named() { photon dns record list named.test | grep -F "$1"; }
# sees PROJECT SUBJECTS: a member's whole list.
sees() { diff <(as "$1" -o json doctor | jq -r 'map(.subject) | sort | join(" ")') <(echo "${*:2}"); }

up
add_channels
serve pc 80
serve pc 81
issue '1 year'
for zone in named ports; do photon dns zone create $zone.test; done
photon lb create wiki --listen 8080 --member 192.168.1.20:81
photon lb create named --listen 8081 --member 192.168.1.20:80 --dns-name www.named.test
photon lb create secure --listen 8443 --member 192.168.1.20:80 --certificate site.crt --key site.key

# The name follows a node through a crash, which changes no record that the plan depends on.
join 2
eventually is_named 192.168.1.11
stop n2 KILL
eventually fails is_named 192.168.1.11
up_at n2
eventually is_named 192.168.1.11

for project in shop quiet; do tenant $project; done
for number in {1..7}; do as shop lb create "dead$number" --listen "810$number" --member 192.168.1.20:9 --no-wait; done
eventually sees shop shop/dead{1..7}
sees quiet
eventually doctor_says 'all(.level == "warning") and (map(select(.check == "site-down")) | length == 5)'

# A hung instance explains its site's outage.
import_writer
photon vm launch writer hung --memory 64M
qemu=$(qemu_of hung)
kill -STOP "$qemu"
eventually doctor_says 'any(.check == "instance-failed" and .subject == "default/hung" and .level == "error")'
photon lb create symptom --listen 8082 --member instance:hung:80 --no-wait
eventually doctor_says 'any(.check == "site-down" and .subject == "default/symptom")'

photon vm launch writer killed --memory 64M

# Ports and intact references are checked once a minute.
export WITHIN=180
round resources

jq -se 'any(.subject == "default/hung") and all(.subject | test("symptom|shop") | not)' webhook.jsonl
photon lb delete symptom --cascade --yes
kill -CONT "$qemu"
eventually doctor_says 'all(.level == "warning")'
