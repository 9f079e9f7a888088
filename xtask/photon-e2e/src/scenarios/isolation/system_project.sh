# shellcheck shell=bash
# Checks of the system project, for a cloud whose S3 is at 127.0.0.1:9000.

# s3_status KEY_FILE PATH CURL_OPTION...: prints the HTTP status, and leaves the response in `body`.
s3_status() {
    curl --noproxy '*' -sS --max-time 30 -o body -w '%{http_code}' --aws-sigv4 aws:amz:us-east-1:s3 \
        --user "$(jq -r '.access_key + ":" + .secret_key' "$1")" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        "http://127.0.0.1:9000/$2" "${@:3}"
}

# check_system_project DATA_DIR: PlasmaVMC's key reads each image intact, and the project `default` reaches none.
check_system_project() {
    local key=$1/pki/images-key.json id sha256
    eventually omits plasmavmc photon storage bucket list --project default
    eventually omits "$(jq -r .access_key "$key")" photon storage key list
    photon --output json storage key create > default-key.json
    photon --output json image list | jq -er '.[] | .id + " " + .sha256' > images.txt
    while read -r id sha256; do
        eventually prints 403 s3_status default-key.json "plasmavmc/$id/disk"
        prints 403 s3_status default-key.json "plasmavmc/$id/disk" -X DELETE
        eventually prints 200 s3_status "$key" "plasmavmc/$id/disk"
        prints "$sha256" sha256sum body
    done < images.txt
}

# check_new_image NAME OPTION...: an image is imported, and a node fetches it for the stopped instance NAME.
check_new_image() {
    # Text, so that the firmware never finds a boot signature.
    head -c 768K /dev/urandom | base64 --wrap 0 > "$1.raw"
    photon image import "$1.raw" --format raw --name "$@"
    photon vm launch "$1" "$@" --memory 64M --no-network
    photon vm stop "$@" --now
    photon vm export "$1" "$1.exported" "${@:2}"
    cmp "$1.raw" "$1.exported"
}
