# shellcheck shell=bash
# FiberLB's HTTP/2 streams: one connection carries more than the project may have.

stream_drops() { curl -fsS http://127.0.0.1:7303/metrics | awk '/reason="project_budget"/ { sum += $NF } END { print sum + 0 }'; }
stream_drops_are() { (($(stream_drops) == $1)); }

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=streams \
    -addext subjectAltName=IP:192.168.1.10 -keyout streams.key -out streams.crt
photon project limit b --lb-connections 4
start_holder far budgets/silent_server.py 7008
as b lb create streams --listen 8443 --certificate streams.crt --key streams.key --member 198.51.100.7:7008 --check none
drops=$(stream_drops)
start_holder pc hold_messages.py 192.168.1.10 8443 / 6 streams.crt b.token
eventually stream_drops_are $((drops + 2))
refused 503 at pc curl -fsS -m 20 --http2 --cacert streams.crt https://192.168.1.10:8443/
prints 'site of a' at pc curl -fsS -m 20 --http2-prior-knowledge http://192.168.1.10:8001/
unaffected 'HTTP/2 streams'
as b lb delete streams --cascade --yes
release
photon project limit b --lb-connections 0
