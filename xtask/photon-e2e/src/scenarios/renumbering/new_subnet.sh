#!/bin/bash
# Three nodes with guests, objects and a site lose power, and boot in another subnet with other names for their cards.
# shellcheck source=/dev/null
. "$(dirname "$0")/hosts.sh"

first_node n2 192.168.1.102
add_node n3 192.168.1.103 --voter
add_node n4 192.168.1.104 --voter
eventually tolerates_a_failure
eventually disks_are_settled 3

head -c 3000000 /dev/urandom > object
photon storage bucket create kept
photon storage object put object kept/object
photon image import guest/disk.qcow2 --name small
photon vm launch small web --memory 128M --node n3 --recovers
photon vm launch small db --memory 128M --node n4
mkdir www && echo 'the shop is open' > www/index.html
at pc busybox httpd -p 8000 -h www
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=shop \
    -addext subjectAltName=DNS:shop.example.org
photon dns zone create example.org
photon dns record create example.org ns A 192.168.1.102
photon lb address-pool create office --range 192.168.1.200-192.168.1.210 --interface eth0
photon lb site add shop.example.org --certificate cert.pem --key key.pem --member 192.168.1.20:8000 --address-pool office \
    --dns-name shop.example.org
photon net group allow default all --from 192.168.1.0/24
photon net access allow 192.168.1.20 tcp:8000

# resolve SERVER NAME
resolve() { at far dig +short +tries=1 +time=1 -p 5300 "@$1" "$2" | grep -m1 '^[0-9.]*$'; }
# site_works NAME_SERVER
site_works() {
    local address
    address=$(resolve "$1" shop.example.org) &&
        at far curl -sSf -m3 --cacert cert.pem --resolve "shop.example.org:443:$address" https://shop.example.org/ | grep open
}
guests_work() {
    local db
    db=$(inside db "ip -4 -o address show eth0" | grep -oP 'inet \K[0-9.]+') &&
        inside web "ping -c1 -W2 $db && ping -c1 -W2 198.51.100.7"
}
WITHIN=240 eventually guests_work
eventually site_works 192.168.1.102
identities() { photon -o json node list | jq -c 'map([.number, .name, .voter, .joined_unix_ms])' && photon -o json vm list | jq -c 'map(.id)'; }
identities > before

# Only n3 and n4 have this write.
power_off n2
type_at n3
eventually photon dns record create example.org last TXT written
power_off n3 n4

at router ip address delete 192.168.1.1/24 dev lan
set_address pc 172.20.5.20
power_on n2 172.20.5.52 enp3s0
power_on n3 172.20.5.53 eno1
power_on n4 172.20.5.54 ens18
refused 'photon up --address' on n2 up --data n2
cp -a n2/pki pki.before
refused 'photon up --address 172.20.5.52 --peer IP' on n2 up --data n2 --address 172.20.5.52
diff -r n2/pki pki.before

# The first node waits for a second one, and the two have a quorum without the third.
spawn_at n2 --address 172.20.5.52 --peer 172.20.5.53
eventually grep 'waiting for a majority of the voters; on n3, n4: photon up --address IP --peer 172.20.5.52' n2.log
up_at n3 --address 172.20.5.53 --peer 172.20.5.52
is_up n2
type_at n2
eventually prints written photon dns record list example.org
eventually grep 'n4 has not answered' n2.log
up_at n4 --address 172.20.5.54 --peer 172.20.5.52
eventually has_addresses n2=172.20.5.52 n3=172.20.5.53 n4=172.20.5.54

eventually grep 'Then run: photon doctor' n4.log
sed -n 's/^  fix: //p' n4.log | tee fixes.sh
[[ $(wc -l < fixes.sh) == 5 ]]
. fixes.sh < /dev/null
prints 'No record names an old address' photon node old-addresses

identities | diff - before
was_never_forced
has kept/object object
eventually site_works 172.20.5.52
[[ $(resolve 172.20.5.53 ns.example.org) == 172.20.5.52 ]]
WITHIN=240 eventually guests_work
inside web 'wget -qO- http://172.20.5.20:8000/' | grep open
eventually photon storage doctor
WITHIN=180 eventually tolerates_a_failure
eventually photon doctor
omits 192.168.1.102 openssl x509 -in n2/pki/flaredb-1.crt -noout -ext subjectAltName

# The node of the instance with a replica fails.
last_sector=$(($(inside web 'cat /sys/block/vda/size') - 1))
inside web "echo after the move | dd of=/dev/vda seek=$last_sector conv=sync,fsync"
power_off n3
eventually photon dns record create example.org after TXT written
eventually has kept/object object
eventually site_works 172.20.5.54
WITHIN=400 eventually inside web "dd if=/dev/vda skip=$last_sector count=1 | grep 'after the move'"
