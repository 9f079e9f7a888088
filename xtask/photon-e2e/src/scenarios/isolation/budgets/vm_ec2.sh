# shellcheck shell=bash
# Concurrent EC2 requests. A slow client holds no slot, so b sends changes faster than they are committed.

ec2_key=$(as b -o json storage key create | jq -r '.access_key + ":" + .secret_key')
ec2_curl=(curl -sS --fail-with-body -m 60 --aws-sigv4 aws:amz:us-east-1:ec2)
ec2_url='http://127.0.0.1:8773/?Action'
as b vm volume create tagged --size 1G
ec2_volume=$("${ec2_curl[@]}" --user "$ec2_key" "$ec2_url=DescribeVolumes" | grep -oE 'vol-[0-9a-f]+')

in_background n1 "${ec2_curl[@]}" --user "$ec2_key" --parallel --parallel-immediate --parallel-max 140 \
    "$ec2_url=CreateTags&ResourceId.1=$ec2_volume&Tag.1.Key=n&Tag.1.Value=[1-1000000]" &> ec2.log
eventually grep -q 'RequestLimitExceeded.*128 EC2 requests' ec2.log
prints DescribeVolumesResponse "${ec2_curl[@]}" --user "${bystander_key:?}" "$ec2_url=DescribeVolumes"
unaffected 'EC2 requests'
release
eventually as b vm volume delete tagged --yes
as b storage key delete "${ec2_key%:*}"
