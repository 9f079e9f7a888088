# shellcheck shell=bash
# FiberLB's lookups of members' host names: b's name server stops answering.

lookups_are() { (($(ss -Hun 'dst 192.168.1.1:53' | wc -l) == $1)); }
lookups_are_refused() { refused 'too many lookups' as b lb member add named more.b.test:80; }

cp resolv.conf resolv.before
echo 'options timeout:30 attempts:5' >> resolv.conf
start_holder router budgets/lb_resolver.py
as b lb create named --listen 8006/tcp --check none --member "$(seq -s, -f slow.b.test:%g 8)"
touch stall-lookups
eventually lookups_are 16
lookups_are_refused

as a lb create named --listen 8005/tcp --member far.a.test:80
prints 'far sees' ask pc 192.168.1.10:8005
unaffected 'name lookups'
lookups_are_refused

rm stall-lookups
eventually as b lb member add named more.b.test:80
for project in a b; do as $project lb delete named --cascade --yes; done
release
cat resolv.before > resolv.conf
