#!/bin/sh
# Creates the CA, certificate and admin token that flashdns.toml names, in ./.flashdns.
set -eu
photon pki init --dir .flashdns/pki --cluster photon
photon pki issue --dir .flashdns/pki --service flashdns --node 1 --address 127.0.0.1
photon pki token --dir .flashdns/pki --name admin --role admin
