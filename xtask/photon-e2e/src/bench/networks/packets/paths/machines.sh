# shellcheck shell=sh
# Two machines that are joined by a cable, and a guest at each. The namespaces are there, and come as arguments: machines, then guests.
set -eu

on() {
    machine=$1
    shift
    nsenter --net="/run/netns/$machine" "$@"
}

ip link add cable netns "$1" type veth peer name cable netns "$2"
number=0
for machine in "$1" "$2"; do
    number=$((number + 1))
    guest=$3
    [ $number = 1 ] || guest=$4
    ip -n "$machine" address add 192.0.2.$number/24 dev cable
    ip -n "$machine" link set cable up
    ip link add port netns "$machine" type veth peer name eth0 netns "$guest"
    ip -n "$machine" link set port mtu 1450 up
    ip -n "$guest" link set eth0 address 02:00:00:00:00:0$number mtu 1450 up
    ip -n "$guest" address add 10.0.0.$number/24 dev eth0
done
