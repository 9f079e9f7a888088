#!/bin/bash
# Generates Go from the tarball's proto files: all of them, and FlareDB's as its guide says.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

mkdir usr all
tar -xzf package/*.tar.gz -C usr --strip-components=1
mapfile -t files < <(find usr/share/photon/proto -type f -printf '%P\n')
protoc -I usr/share/photon/proto --go_out=all --go-grpc_out=all "${files[@]}"
for file in "${files[@]}"; do
    name=${file#photon/}
    test -s "all/photoncloud/${name%.proto}.pb.go"
done

# shellcheck disable=SC2016 # The backquotes are Markdown.
sed -n '/^```bash$/,/^```$/{/^```/d; s|/usr/|usr/|g; p}' "$(dirname "$0")/../../../../../docs/guides/flaredb.md" | bash -e
grep -q 'func NewKvCasClient' photoncloud/flaredb/v1/kvrpc_grpc.pb.go
