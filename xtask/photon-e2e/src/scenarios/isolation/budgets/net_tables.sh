# shellcheck shell=bash
# PrismNET's kernel table of rules, at its real size of 2^20 rows. It stands for the route table, which the same code trims.

tables_overflow() { [[ $(as "$1" net show shop 2>&1) == *'than fit on this node'* ]]; }
# tables_unaffected NAME: a's existing rows stay, and those of a new network and group are written.
tables_unaffected() {
    eventually tables_overflow b
    unaffected "kernel table of $1"
    as a net create "$1" --subnet 10.2.0.0/24 --nat true
    as a net group create "$1" --allow tcp:80
    guest "a-$1" n1 a "$1" 10.2.0.10 --group "$1"
    prints 'far sees' ask "a-$1" 198.51.100.7:80
    fails tables_overflow a
    tables_overflow b
}
tables_recover() {
    eventually fails tables_overflow b
    eventually prints 'far sees' ask b-web 198.51.100.7:80
}

# Each of 260 sources inherits 1,000 wider rules, in each of five combinations of groups. Four of these fit.
as b net group create wide
for number in {1..5}; do
    as b net group create "set-$number"
    guest "b-set-$number" n1 b shop "10.1.0.10$number" --group wide --group "set-$number"
done
as b net group allow wide tcp:{1..1000} --from 10.0.0.0/8 > /dev/null
as b net group allow wide udp:1 --from=10.9.{1..2}.{1..130}/32 --no-wait > /dev/null
tables_unaffected rules
for number in {1..5}; do as b net port delete "b-set-$number" --yes --no-wait; done
tables_recover
