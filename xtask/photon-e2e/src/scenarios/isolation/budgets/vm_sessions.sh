# shellcheck shell=bash
# Terminals of the web console, and `vm exec` calls.

# A boot sector that halts: cli; hlt.
printf '\xfa\xf4%508s\x55\xaa' '' > idle.raw
truncate -s 1M idle.raw
for project in a b; do
    as $project image import idle.raw --format raw --name idle
    as $project vm launch idle idle --memory 64M --no-network --off
    as $project vm start idle
done

start_holder pc budgets/vm_terminals.py
unaffected 'terminals'
release

# The guests have no agent. A call holds its slot while it waits for its turn to find that out.
in_background pc curl -sS --cacert n1/pki/ca.crt --oauth2-bearer "$(cat b.token)" --parallel --parallel-max 100 \
    --json '{"instance": "idle", "words": ["true"]}' \
    'https://192.168.1.10:7205/photon.plasmavmc.v1.Consoles/RunProgram#[1-1000000]' &> exec.log
eventually grep -q '64 exec calls' exec.log
refused agent as a vm exec idle -- true
unaffected 'exec calls'
release

for project in a b; do
    as $project vm stop idle --now
    as $project vm delete idle
    as $project image delete idle
done
