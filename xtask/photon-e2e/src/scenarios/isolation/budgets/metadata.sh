# shellcheck shell=bash
# Metadata records and bytes in FiberLB, PrismNET and PlasmaVMC.

for unit in records bytes; do
    as b lb create first --listen 8090/tcp
    as b net group create first
    as b vm volume create first --size 1G
    smallest=$(as b -o json project show | jq "[.lb_metadata_$unit, .net_metadata_$unit, .vm_metadata_$unit] | min")
    ((smallest > 0))
    photon project limit b "--metadata-$unit" "$smallest"

    refused "may have $smallest metadata $unit" as b lb create second --listen 8091/tcp
    refused "may have $smallest metadata $unit" as b net group create second
    refused "may have $smallest metadata $unit" as b vm volume create second --size 1G
    refused 'may not' as b project limit b "--metadata-$unit" unlimited
    unaffected "metadata $unit"

    as b lb delete first --cascade --yes
    as b net group delete first --yes
    as b vm volume delete first --yes
    photon project limit b "--metadata-$unit" unlimited
done
