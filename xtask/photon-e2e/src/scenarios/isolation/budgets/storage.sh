# shellcheck shell=bash
# LightningSTOR's budgets: buckets, keys, space, metadata, retention and concurrent requests.
storage_key=$(as b -o json storage key create | jq -r '.access_key + ":" + .secret_key')
storage_curl=(curl -sS --fail-with-body -m 300 --aws-sigv4 aws:amz:us-east-1:s3 --user "$storage_key"
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD')
storage_url=http://127.0.0.1:9000/b-files
# storage_s3 METHOD PATH [OPTIONS]
storage_s3() { "${storage_curl[@]}" -X "$1" "$storage_url$2" "${@:3}"; }
# storage_lock MODE DAYS
storage_lock() {
    storage_s3 PUT /locked -d x -H 'x-amz-object-lock-legal-hold: ON' -H "x-amz-object-lock-mode: $1" \
        -H "x-amz-object-lock-retain-until-date: $(date -u -d "$2 days" +%FT%TZ)"
}
storage_s3 PUT '' -H 'x-amz-bucket-object-lock-enabled: true'
head -c 8000 /dev/urandom > inline.bin
head -c 2M /dev/urandom > large.bin

photon project limit b --buckets 1 --access-keys 1 --storage 1M
refused 'may have 1 bucket' as b storage bucket create b-more
refused 'may have 1 access key' as b storage key create
refused 'quota exceeded' as b storage object put large.bin b-files/large
unaffected 'buckets, access keys and object storage'

refused '3653 days' storage_lock COMPLIANCE 4000
photon project limit b --retention-days 7
refused '7 days' storage_lock GOVERNANCE 8
storage_lock GOVERNANCE 7
unaffected 'Object Lock retention'

photon project limit b --storage-metadata 16K
as b storage object put inline.bin b-files/first
refused 'bytes of metadata' as b storage object put inline.bin b-files/second
unaffected 'object metadata bytes'

photon project limit b --storage-records 10
refused '10 metadata records' storage_s3 DELETE '/absent-[1-10]'
refused '10 metadata records' storage_s3 POST '/upload?uploads='
unaffected 'object metadata records'
as b storage object delete b-files/first

photon project limit b --s3-requests 1 --storage 1G
"${storage_curl[@]}" -v --limit-rate 4K -T large.bin "$storage_url/slow" &> slow.log &
holders+=($!)
eventually prints '100 Continue' cat slow.log
refused SlowDown storage_s3 GET /locked
unaffected 'S3 requests'

# The operator deletes while every budget is exhausted.
refused 'object lock' photon storage bucket delete b-files --recursive --yes --project b
photon storage bucket delete b-files --recursive --bypass-locks --yes --project b
release
as b storage key delete "${storage_key%:*}"
photon project limit b --buckets 1000 --access-keys 1000 --storage 1T --storage-metadata 10G \
    --storage-records 1000000 --s3-requests 512
