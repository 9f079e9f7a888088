#!/bin/bash
# Wrong clocks, on the only node and on one of two, leave a signed zone valid and its rollover unhurried.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/clocks.sh"
own_clock n1
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
real_clock
day=86400

inception() { primary +short +dnssec example.test SOA | awk '$1 == "SOA" { print $6 }'; }
is_ahead() { (($(inception) > $(date -u +%Y%m%d%H%M%S))); }
is_waiting() { dnssec "[.keys[].state] == [\"ready\", \"active\", \"published\"] and .keys[2].next_unix_ms < (now + 7300) * 1000"; }
photon dns dnssec enable example.test
photon dns dnssec rollover example.test zsk
trust
eventually validates

set_clock n1 $((20 * day))
eventually is_ahead
set_clock n1 0
eventually validates
is_waiting

own_clock n2
join 2
real_clock
before=$(serial)
set_clock n2 $((15 * day))
eventually grep -r 'no majority of nodes agrees' n2/logs
eventually prints 'expire within 14 days' doctor
[[ $(serial) == "$before" ]]
validates
set_clock n2 0
eventually fails prints 'expire within' doctor

# With a majority, steps are taken.
set_clock n1 $((8 * day))
set_clock n2 $((8 * day))
eventually is_ahead
set_clock n1 0
set_clock n2 0
eventually validates
is_waiting
