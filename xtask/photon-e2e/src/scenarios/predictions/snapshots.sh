# shellcheck shell=bash
# Snapshots of db. Each one that is ever shown as protected must restore its data at the end.

snapshot_count=0
declare -A protected_snapshots=()

db_volumes() { of db '.volumes[].volume_id'; }
note_protected_snapshots() {
    local name
    for name in $(photon -o json vm snapshot list | jq -r '.[] | select(.protection == "PROTECTED").name'); do
        protected_snapshots[$name]=1
    done
}

# Keeps the content of each disk, as the file on db's node has it.
take_snapshot() {
    local name=snapshot-$((++snapshot_count)) node volume
    photon vm snapshot create db $name
    node=$(of db .machine)
    for volume in $(db_volumes); do
        qemu-img convert -U -f qcow2 -O raw -l "snapshot.name=$(snapshot_id $name)" \
            "$node/plasmavmc/volumes/$volume.qcow2" "$name.$volume.raw"
    done
    note_protected_snapshots
}

restore_protected_snapshots() {
    local name volume
    note_protected_snapshots
    ((${#protected_snapshots[@]} > 0))
    photon vm stop db --now
    for name in "${!protected_snapshots[@]}"; do
        photon vm snapshot restore "$name"
        for volume in $(db_volumes); do
            rm -f restored.raw
            photon vm volume export "$volume" restored.raw
            cmp restored.raw "$name.$volume.raw"
        done
    done
    record "${#protected_snapshots[@]} of $snapshot_count snapshots were shown as protected, and restore their data"
}
