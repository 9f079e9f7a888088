# shellcheck shell=bash
# code_of SECRET STEPS_AHEAD: RFC 6238, independently of the server's implementation.
code_of() {
    local key digest
    key=$(base32 -d <<< "$1" | basenc --base16)
    digest=$(printf '%016X' $(($(date +%s) / 30 + $2)) | basenc -d --base16 | openssl mac -digest SHA1 -macopt "hexkey:$key" HMAC)
    printf '%06d\n' $(((0x${digest:$((0x${digest: -1} * 2)):8} & 0x7fffffff) % 1000000))
}
