#!/bin/sh
# Run by cloud-init: serves the page from the bucket, and stores each order as an object.
command -v busybox || { apt-get update && apt-get install -y busybox; }
mkdir -p /srv/shop/cgi-bin /var/lib/cloud/scripts/per-boot
cat > /srv/shop/cgi-bin/index.cgi <<'CGI'
#!/bin/sh
bucket=http://s3.internal:9000/${var.bucket}
s3() { curl -fs --aws-sigv4 aws:amz:us-east-1:s3 --user '${access-key.shop.id}:${access-key.shop.secret}' -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"; }
case $REQUEST_METHOD in
    POST) page=$(cat /proc/sys/kernel/random/uuid) && s3 -X PUT --data-binary @- "$bucket/orders/$page" ;;
    *) page=$(s3 "$bucket/index.html") ;;
esac || printf 'Status: 502 Bad Gateway\r\n'
printf 'Content-Type: text/html\r\n\r\n%s from %s\n' "$page" "$(hostname)"
CGI
start=/var/lib/cloud/scripts/per-boot/shop
printf '#!/bin/sh\nbusybox httpd -p 8080 -h /srv/shop\n' > $start
chmod +x $start /srv/shop/cgi-bin/index.cgi
$start
