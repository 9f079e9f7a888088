#!/bin/bash
# Wrong clocks neither leave a signed zone invalid nor shorten the waits of its key rollover.
#
# Signatures last 28 days and are refreshed after 7. A node signs only if most nodes agree with its clock.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/clocks.sh"
# common.sh starts the node n1, with a clock that set_clock can move.
own_clock n1
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
real_clock
day=86400

signature_inception() { primary +short +dnssec example.test SOA | awk '$1 == "SOA" { print $6 }'; }
is_signed_in_the_future() { (($(signature_inception) > $(date -u +%Y%m%d%H%M%S))); }
warns_of_expiry() { prints 'expire within 14 days' doctor; }
has_no_expiry_warning() { ! warns_of_expiry; }
# The keys are the KSK, the old ZSK and the new ZSK. The new one must still wait for resolvers' caches, and its
# next step must be due within about two hours of real time, not at a date from the wrong clock.
rollover_is_still_waiting() {
    dnssec '[.keys[].state] == ["ready", "active", "published"] and .keys[2].next_unix_ms < (now + 7300) * 1000'
}

photon dns dnssec enable example.test
photon dns dnssec rollover example.test zsk
trust
eventually validates

# A single node has no other clock to compare with, so it signs with the wrong time. Once its clock is
# corrected, it signs again.
set_clock n1 $((20 * day))
eventually is_signed_in_the_future
set_clock n1 0
eventually validates
rollover_is_still_waiting

# One of two nodes is no majority. To n2 the signatures seem about to expire, but it only warns.
own_clock n2
join 2
real_clock
serial_before=$(serial)
set_clock n2 $((15 * day))
eventually grep -r 'no majority of nodes agrees' n2/logs
eventually warns_of_expiry
[[ $(serial) == "$serial_before" ]]
validates
set_clock n2 0
eventually has_no_expiry_warning

# When both nodes agree on a wrong time, they refresh the signatures. The rollover waits on the monotonic
# clock, so it does not advance.
set_clock n1 $((8 * day))
set_clock n2 $((8 * day))
eventually is_signed_in_the_future
set_clock n1 0
set_clock n2 0
eventually validates
rollover_is_still_waiting
