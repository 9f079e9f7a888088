# shellcheck shell=bash
# Backs up, copies, compares and mounts a folder with the tools that people have for S3. Each gets a bucket of its own.
set -euo pipefail
cd "$(dirname "$0")"
aws=$1
host=${AWS_ENDPOINT_URL#http://}
# Not for this server, and rclone does not start with it.
unset AWS_CA_BUNDLE

mkdir -p "folder/sub folder/deep"
head -c 9000000 /dev/urandom > folder/big
head -c 100000 /dev/urandom > "folder/sub folder/ä b+c%20&=.bin"
echo text > "folder/sub folder/deep/text"
: > folder/empty

with_awscli() {
    # To send again what was answered wrongly would hide it.
    export AWS_MAX_ATTEMPTS=1
    "$aws" s3 mb s3://awscli
    "$aws" s3 sync folder s3://awscli/folder
    "$aws" s3 mv --recursive s3://awscli/folder s3://awscli/moved
    "$aws" s3 ls --recursive --summarize s3://awscli | grep "Total Objects: 4"
    "$aws" s3 sync s3://awscli/moved awscli
    "$aws" s3 rb --force s3://awscli
    diff -r folder awscli
}

with_s3cmd() {
    s3cmd() {
        command s3cmd --config /dev/null --no-ssl --host "$host" --host-bucket "$host" --region "$AWS_DEFAULT_REGION" \
            --access_key "$AWS_ACCESS_KEY_ID" --secret_key "$AWS_SECRET_ACCESS_KEY" --no-progress "$@"
    }
    s3cmd mb s3://s3cmd
    s3cmd sync folder/ s3://s3cmd/folder/
    s3cmd info s3://s3cmd
    s3cmd info s3://s3cmd/folder/big
    s3cmd mv s3://s3cmd/folder/big s3://s3cmd/big
    s3cmd cp s3://s3cmd/big s3://s3cmd/folder/big
    s3cmd modify --add-header Cache-Control:no-cache s3://s3cmd/folder/big
    s3cmd sync s3://s3cmd/folder/ s3cmd/
    s3cmd rb --recursive s3://s3cmd
    diff -r folder s3cmd
}

with_rclone() {
    export RCLONE_CONFIG=/dev/null RCLONE_CONFIG_CLOUD_TYPE=s3 RCLONE_CONFIG_CLOUD_PROVIDER=Other \
        RCLONE_CONFIG_CLOUD_ENV_AUTH=true RCLONE_CONFIG_CLOUD_ENDPOINT=$AWS_ENDPOINT_URL \
        RCLONE_CONFIG_CLOUD_REGION=$AWS_DEFAULT_REGION RCLONE_S3_UPLOAD_CUTOFF=5M
    rclone sync folder cloud:rclone/folder
    rclone check --download folder cloud:rclone/folder
    rclone rcat cloud:rclone/streamed < folder/big
    rclone cat cloud:rclone/streamed | cmp - folder/big
    rclone moveto cloud:rclone/folder/big cloud:rclone/big
    rclone copyto cloud:rclone/big cloud:rclone/folder/big
    rclone sync cloud:rclone/folder rclone
    rclone purge cloud:rclone
    diff -r folder rclone
}

with_restic() {
    export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/restic RESTIC_PASSWORD=secret RESTIC_CACHE_DIR=restic.cache
    restic init
    restic backup folder
    echo more > folder/more
    restic backup folder
    restic forget --keep-last 1 --prune
    restic check --read-data
    restic restore latest --target restic
    diff -r folder restic/folder
}

with_s3fs() {
    echo "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" > s3fs.key
    chmod 600 s3fs.key
    "$aws" s3 mb s3://mounted
    mkdir mounted
    s3fs mounted mounted -o "passwd_file=s3fs.key,url=$AWS_ENDPOINT_URL,use_path_request_style"
    trap 'umount mounted' EXIT
    cp -r folder mounted/copied
    mv mounted/copied mounted/folder
    echo appended | tee -a folder/more >> mounted/folder/more
    diff -r folder mounted/folder
}

# What a tool prints is of interest when it fails. After `||`, the commands of a function would not stop at an error.
trap 'echo "$tool: $(tail -n 20 "$tool.log")" >&2' ERR
for tool in awscli s3cmd rclone restic s3fs; do
    ("with_$tool") > "$tool.log" 2>&1
done
echo "awscli, s3cmd, rclone, restic and s3fs got back what they had stored"
