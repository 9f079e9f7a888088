# shellcheck shell=sh
# Starts a program. LightningSTOR gets 512 MiB of memory, with the page cache in it, where systemd can see to that.
limit="systemd-run --quiet --no-ask-password --scope -p MemoryMax=512M -p MemorySwapMax=0"
case $1 in
*/lightningstor) $limit true 2>/dev/null && exec $limit "$@" ;;
esac
exec "$@"
