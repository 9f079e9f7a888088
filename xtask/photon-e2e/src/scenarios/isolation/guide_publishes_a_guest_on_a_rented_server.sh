#!/bin/bash
# Forwarded ports keep the client's address, and an IPv6 prefix is routed without translation.
# shellcheck source=/dev/null disable=SC2016 # For socat's shell.
. "$(dirname "$0")/lan_common.sh"

echo 0 > /proc/sys/net/ipv4/ip_forward
at router sh -ec 'ip address add 2001:db8:1::1/64 dev lan nodad; ip address add 2001:db8:f::1/64 dev wan nodad
    ip route add 2001:db8:5::/64 via 2001:db8:1::10; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding'
at far sh -ec 'ip address add 2001:db8:f::7/64 dev eth0 nodad; ip route add default via 2001:db8:f::1'
ip address add 2001:db8:1::10/64 dev eth0 nodad
ip address add 2001:db8:5::2/128 dev eth0 nodad
ip route add default via 2001:db8:1::1
mirror_debian
serve n1 22
up
tenant shop
photon image catalog update --mirror http://198.51.100.7
type_guide 'A rented server'

eventually prints dropbear ask far 192.168.1.10:2222
eventually of mail '.interfaces[0].addresses | length == 2'
inside mail 'httpd -p 25 -h /www; printf "#!/bin/sh\necho; echo \$REMOTE_ADDR\n" > /www/cgi-bin/peer; chmod +x /www/cgi-bin/peer'
prints 198.51.100.7 at far curl -sm5 192.168.1.10:25/cgi-bin/peer
prints 'n1 sees' ask far 192.168.1.10:22
prints 10000-10100 photon net forward list

# A second guest, with a range whose ports differ.
guest pbx n1 default public 10.9.0.50 --address 2001:db8:5::50
refused 'leads to "mail"' photon net forward add pbx 10100/udp
refused 'listens on 22' photon net forward add pbx 20-23
photon net forward add pbx 8080:80 20000-20010:5000/udp
fails connects far 192.168.1.10:8080
photon net group allow default all
nsenter --net=/run/netns/pbx socat UDP4-RECVFROM:5007,fork 'SYSTEM:read -r _; echo $SOCAT_PEERADDR' &
eventually prints 198.51.100.7 at far sh -c 'echo | socat - UDP:192.168.1.10:20007'
prints 'pbx sees 198.51.100.7' ask far 192.168.1.10:8080
prints 'pbx sees' ask n1 192.168.1.10:8080

nsenter --net=/run/netns/far socat TCP6-LISTEN:81,fork 'SYSTEM:echo $SOCAT_PEERADDR,nofork' &
eventually prints 2001:0db8:0005:0000:0000:0000:0000:0050 ask pbx '[2001:db8:f::7]:81'
pings far 2001:db8:5::50
pings far 2001:db8:5::2
no_ping pbx 2001:db8:1::10
# Some providers put the prefix on the link.
at router sh -ec 'ip route replace 2001:db8:5::/64 dev lan'
pings far 2001:db8:5::50

as shop net create own --subnet 10.3.0.0/24 --nat true
as shop net port create own --name web
refused operators as shop net forward add web 8443
refused operators as shop net subnet create own 2001:db8:6::/64 --name own6 --routed

kill_and_wait "$(process n1 'prismnet serve')"
prints 'pbx sees 198.51.100.7' ask far 192.168.1.10:8080
eventually photon net forward remove pbx 8080
eventually fails connects far 192.168.1.10:8080
