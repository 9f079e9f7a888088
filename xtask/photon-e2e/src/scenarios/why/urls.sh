#!/bin/bash
# `photon why` with ordinary URLs and kinds of listeners. It shows members only their project,
# and connects to no other server.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# witness NAMESPACE PORT: a server that is no listener of the cloud, and notes each connection.
witness() {
    nsenter "--net=/run/netns/$1" socat "TCP4-LISTEN:$2,fork,reuseaddr" "SYSTEM:echo $1 $2 >> contacts; echo hello" &> /dev/null &
    eventually ask "$1" "127.0.0.1:$2"
    sed -i "\$d" contacts
}

printf '127.0.0.1 localhost\n192.168.1.10 shop.test\n198.51.100.7 cdn.test\n' > hosts
mount --bind hosts /etc/hosts
mkdir -p site/cgi-bin
echo 'secret body' | tee site/index.html site/cart > site/admin
printf '#!/bin/sh\nprintf "Status: 302 Found\\r\\nLocation: http://198.51.100.7/\\r\\n\\r\\n"\n' > site/cgi-bin/away
printf '#!/bin/sh\nprintf "Status: 401 Unauthorized\\r\\n\\r\\n"\n' > site/cgi-bin/login
chmod +x site/cgi-bin/away site/cgi-bin/login
at far busybox httpd -p 8080 -h site
serve far 7
witness far 80
witness far 443
PRISMNET__NODE__PHYSICAL__LAN=eth0 up
tenant shop
tenant blog

as blog -o json why shop.example > absent.json || true
names='shop.example,*.shop.example,*.apps.shop.example,shop.test,cdn.test,absent.test'
certificate shop "$names"
as shop dns zone create shop.example
as shop lb site add "$names" --name shop --certificate shop.pem --member 198.51.100.7:8080 --dns-name shop.example
while read -r name type data; do as shop dns record create shop.example "$name" "$type" "$data"; done << 'END'
www CNAME shop.example.
xn--bcher-kva CNAME www.shop.example.
*.apps A 192.168.1.10
outside CNAME shop.test.
loop CNAME loop2.shop.example.
loop2 CNAME loop.shop.example.
dangling CNAME gone.shop.example.
delegated NS ns.test.
moved A 198.51.100.7
END
as shop lb policy create shop-443 --if 'path = /away' --to-url http://198.51.100.7/
as shop lb policy create shop-443 --if 'path = /loop' --to-url http://shop.example/loop
as shop lb pool create shop dead --member 198.51.100.7:9
as shop lb policy create shop-443 --if 'path starts with /api' --to-pool dead
as shop lb access create shop office --path /admin --allow 192.168.1.20
echo "ada:$(openssl passwd -6 teapot)" > users
as shop lb access create shop staff --path /staff --htpasswd users --no-login-from 192.168.1.10
as shop lb access create shop members --path /members --forward-auth shop --auth-path /cgi-bin/login
as shop lb access create shop partners --path /partners --forward-auth dead --auth-path /
as shop lb create plain --listen 8001 --member 198.51.100.7:8080
as shop lb create greeter --listen 8002/tcp --member 198.51.100.7:7
as shop lb create relay --listen 8003/tcp --member 198.51.100.7:8080
AS=shop eventually verdict served shop.example
has_step access_rule warning
AS=shop eventually verdict broken:member shop.example/api

while read -ra row; do
    AS=shop verdict "${row[@]}"
    fails grep 'secret body' why.json
done << 'END'
served HTTPS://Shop.Example.:443/cart?item=1#top
served http://shop.example/cart
served www.shop.example
served Bücher.shop.example
served one.apps.shop.example
served outside.shop.example
served shop.test
unknown:address cdn.test
served cdn.test --address 192.168.1.10
broken:address cdn.test --address 198.51.100.7
unknown:dns absent.test
unknown:dns delegated.shop.example
broken:dns loop.shop.example
broken:dns dangling.shop.example
broken:address moved.shop.example
broken:listener http://198.51.100.7
broken:listener http://shop.example:443
served shop.example/away
served shop.example/cgi-bin/away
broken:response shop.example/loop
broken:access_rule http://shop.example/admin
unknown:response shop.example/admin --from 192.168.1.20
unknown:response shop.example/staff --from 192.168.1.20
unknown:response shop.example/members
served 192.168.1.10:8001
served shop.example:8001/cart
served shop.example:8002
served tcp://shop.example:8003
broken:response http://shop.example:8003/absent
END
AS=shop verdict broken:response shop.example/partners
prints 'check the auth servers in pool dead' cat why.json
refused 'at most 2,048 bytes' photon why "shop.example/$(printf %2048s x)"

# The fixes of a site, typed by its member.
apply_fix() { eval "as shop $(jq -r '.cause.fix | ltrimstr("photon ") | sub("POOL"; "shop")' why.json)"; }
for name in new dangling; do
    AS=shop verdict broken:dns $name.shop.example
    apply_fix
    AS=shop eventually verdict served $name.shop.example
done
as shop lb listener delete shop-443 --yes
AS=shop verdict broken:listener http://shop.example
apply_fix
AS=shop verdict served http://shop.example

# Another project's site looks like none, even behind a redirect or an alias. An operator sees all projects.
AS=blog verdict broken:listener shop.example
cmp absent.json why.json
AS=blog verdict broken:listener 192.168.1.10:8001
refused 'there is no project' as blog why shop.example --project shop
verdict served shop.example
verdict broken:listener shop.example --project blog
as blog dns zone create blog.example
as blog dns record create blog.example www CNAME shop.example.
as blog lb create blog --listen 80 --host blog.example,www.blog.example --member 198.51.100.7:8080 --dns-name blog.example
as blog lb policy create blog --to-url https://shop.example/admin
AS=blog eventually verdict served blog.example
prints 'which is not checked' cat why.json
AS=blog verdict unknown:dns www.blog.example

# Another program has taken the listener's port.
as shop lb update plain --state off
witness n1 8001
as shop lb update plain --state on --no-wait
is_port_taken() { AS=shop verdict broken:listener 192.168.1.10:8001 && prints 'taken by another program' cat why.json; }
eventually is_port_taken

# A virtual IP, and an address in a subnet with a floating IP.
photon lb address-pool create lan --range 192.168.1.100-192.168.1.100 --interface eth0
photon lb create floating --address-pool lan --listen 8004 --member 198.51.100.7:8080
eventually verdict served 192.168.1.100:8004
photon net create inner --subnet 10.1.0.0/24
guest web n1 default inner 10.1.0.10
photon net group allow default tcp:80 --from hosts
photon lb create inner --subnet inner --address 10.1.0.100 --listen 8005/tcp --member 10.1.0.10:80@inner
eventually verdict served 10.1.0.100:8005
has_step security_group ok
photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.210
photon net router create r1 --subnet inner --external lan
photon net floating-ip create --port "$(photon -o json lb show inner | jq -r .load_balancer.id)" --address 192.168.1.205
verdict served 192.168.1.205:8005

# A record that points at another node than the one that checks.
join 2
as shop dns record create shop.example second A 192.168.1.11
AS=shop eventually verdict served second.shop.example
prints 'from 192.168.1.11:443' cat why.json

fails grep . contacts
