#!/bin/sh
# Deploys https://shop.example.org in the current context, and writes its certificate to ./cert.pem.
set -eu
image=${1:?usage: deploy.sh CLOUD_IMAGE}
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT

# The site, and an access key that is limited to its bucket.
echo '<h1>The shop is open</h1>' > "$scratch/index.html"
photon storage bucket create shop
photon storage object put "$scratch/index.html" shop/index.html
photon storage key create --bucket shop --output json > "$scratch/key.json"
key=$(jq -r '.access_key + ":" + .secret_key' "$scratch/key.json")

# Two instances, on different nodes if there are several.
sed "s|KEY|$key|" "$(dirname "$0")/user-data.sh" > "$scratch/user-data"
photon image import "$image" --name debian
photon vm group create web --soft
for name in web-1 web-2; do
    photon vm launch debian "$name" --memory 512M --group web --user-data "$scratch/user-data"
done

# A load balancer with a self-signed certificate and a DNS name.
photon net group allow default tcp:8080 --from hosts
photon dns zone create example.org
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop.example.org \
    -addext subjectAltName=DNS:shop.example.org -keyout "$scratch/key.pem" -out cert.pem
photon lb create shop --listen 443 --certificate cert.pem --key "$scratch/key.pem" \
    --member group:web:8080 --dns-name shop.example.org
