# shellcheck shell=bash
# FlashDNS runs one import per project: a small import of b waits behind b's queue, and one of a overtakes it.

imports_repeat() {
    while [[ -e importing ]]; do
        as b dns zone import queue.example large.zone &> "import-$1.log"
        echo "$1" >> imports.done
    done
}
imports_done() { wc -l < imports.done; }
imports_exceed() { (($(imports_done) > $1)); }
# imports_during PROJECT ZONE: how many of b's large imports finish during a small one.
imports_during() {
    local before
    before=$(imports_done)
    as "$1" dns zone import "$2" small.zone >&2 || return
    echo $(($(imports_done) - before))
}

printf '%s\n' '@ 60 SOA ns1 h 1 2 3 4 5' '@ NS ns1' | tee small.zone > large.zone
echo "\$GENERATE 1-3000 h\$ TXT x" >> large.zone
touch importing imports.done
importers=()
for importer in {1..12}; do
    imports_repeat "$importer" &
    importers+=($!)
done
eventually imports_exceed 1

imports_ahead_of_a=$(imports_during a small.a.example)
unaffected 'running DNS imports'
imports_ahead_of_b=$(imports_during b small.example)
echo "imports that finished first: $imports_ahead_of_a for a, $imports_ahead_of_b for b"
((imports_ahead_of_a < 6 && imports_ahead_of_b > 6))

rm importing
for importer in "${importers[@]}"; do wait "$importer"; done
as a dns zone delete small.a.example --yes
for zone in small queue; do as b dns zone delete $zone.example --yes; done
