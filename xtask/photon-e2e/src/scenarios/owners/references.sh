#!/bin/bash
# What another service owns or uses cannot be deleted, and lists and errors name the holder. After an operator has
# forced a deletion, `show` names the broken reference.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

port_of() { photon -o json net port list --project shop | jq -er ".[] | select(.owner | contains(\"$1\")) | .id"; }
show() { as shop "$@" 2>&1; }

as shop vm group create front
as shop vm launch blank web --memory 64M --no-key --network shop
as shop lb create db --listen 5432/tcp --subnet shop
as shop lb create www --listen 8080 --member group:front:80 --dns-name www.shop.example
as shop net port create shop --name spare
as shop vm launch blank other --memory 64M --no-key --port spare

prints 'instance web' as shop net port list
prints 'load balancer db' as shop net port list
refused 'instance web' as shop net port delete "$(port_of 'instance web')"
refused 'load balancer db' as shop net port delete "$(port_of 'load balancer db')"
refused 'instance other' as shop net port delete spare
refused operator as shop net port delete spare --force
refused 'instance ' as shop net delete shop
refused 'pool www' as shop vm group delete front

# Names and security groups stay editable, and a rename reaches the other service.
as shop net group create admins
as shop net port update "$(port_of 'instance web')" --name nic --group admins
as shop lb update db --name data
eventually prints 'load balancer data' as shop net port list

eventually prints 192.168.1.10 resolve www.shop.example
prints 'load balancer www' as shop dns record show shop.example www A
refused 'load balancer www' as shop dns record update shop.example www A 192.0.2.1
refused 'load balancer www' as shop dns record delete shop.example www A
refused 'load balancer www' as shop dns zone delete shop.example
photon dns zone create operator.example
refused operator.example as shop lb update www --dns-name www.operator.example

# A port that an instance only used stays.
as shop vm delete other
eventually as shop net port delete spare

photon net port delete nic --project shop --force
prints 'has been deleted' show vm show web
photon net port delete "$(port_of 'load balancer data')" --project shop --force
prints 'has been deleted' show lb show data
photon vm group delete front --project shop --force
prints 'placement group of group:front:80 has been deleted' show lb show www
photon dns zone delete shop.example --force
prints 'www.shop.example. is not published' show lb show www

as shop vm delete web
as shop lb delete data --cascade
as shop lb delete www --cascade
as shop net delete shop
as shop image delete blank
eventually has_no_image_data

# A deleted project leaves PrismNET's policy and networks.
photon net access allow 192.168.1.10 --project shop
photon net create common --shared --projects shop --subnet 10.2.0.0/24
id=$(photon -o json project show shop | jq -er .id)
prints allowed photon -o json net access show
prints "$id" photon -o json net list
eventually photon project delete shop
omits allowed photon -o json net access show
omits "$id" photon -o json net list
