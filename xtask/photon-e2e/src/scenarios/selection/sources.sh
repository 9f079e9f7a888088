#!/bin/bash
# The option, the variable and the context select a project, which lists, questions and printed commands name.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# volumes CONTEXT [OPTIONS]: the description of each volume is its project's name.
volumes() { by "$1" -o json vm volume list "${@:2}" | jq -c 'map(.description) | sort'; }

up
photon project create staging
for user in olga ada; do create_user $user; done
photon role grant operator --user olga
photon role grant editor --user ada
PHOTON_PROJECT=staging photon role grant editor --user ada
prints 'no project selected' log_in olga olga < olga.password
log_in ada ada --project staging < ada.password
log_in_with_token robot default
for context in olga ada robot; do is_known $context; done
for project in default staging; do photon --project $project vm volume create db --size 1M --description $project; done

# An operator's session has the scope `default`, which selects nothing.
prints '["default","staging"]' volumes olga
by olga vm volume list | grep -E '^db .* staging$'
refused '[project default] This deletes volume db' on_terminal olga vm volume delete db
cp contexts/olga/contexts.toml released.toml
refused 'there is no project' by olga login --project typo
prints 'works in project staging' by olga login --project staging
cmp released.toml contexts/olga/contexts.toml
for context in olga ada; do
    prints '["staging"]' volumes $context
    PHOTON_PROJECT=default prints '["default"]' volumes $context
    PHOTON_PROJECT=default prints '["staging"]' volumes $context --project staging
    PHOTON_PROJECT=default prints '["default","staging"]' volumes $context --project staging --all-projects
    refused '[project staging] This deletes volume db' on_terminal $context vm volume delete db
    refused 'photon vm volume list --project staging' by $context vm volume show typo
done
PHOTON_PROJECT=staging refused 'PHOTON_PROJECT selects' by robot vm volume delete db
refused 'there is no project' by robot login --project staging
by olga -o json vm volume show db | jq -e 'has("node") and .node == .machine'

# Zones have names that are unique in the cloud.
by olga dns zone create staging.test
by olga dns zone create cloud.test --all-projects
refused 'belongs to no project' by olga dns zone delete cloud.test
refused '[project staging] Delete a record set: staging.test www A.' \
    on_terminal olga dns record delete staging.test www A --all-projects
refused 'has no unit' by olga dns record create staging.test www A 192.0.2.1 --ttl 5

# A selection keeps shared networks in view, and a server's fix names the project.
photon net create tools --subnet 10.9.0.0/24 --shared
prints 10.9.0.0/24 by ada net list
by ada net create shop --subnet 10.1.0.0/24
by ada net port create shop web
namespace web
by olga net plug web --namespace web
fix='photon net group allow default tcp:80 --from hosts --project staging'
prints "$fix" by ada net why hosts web 80
by ada lb create web --listen 8001/tcp --member port:web:80
eventually prints "$fix" photon lb show web --project staging

# An object cannot control a terminal, and a pipe gets its bytes.
printf 'one\e[2Ktwo' > escape
by ada storage bucket create notes
by ada storage object put escape notes/
prints onetwo on_terminal olga storage object get notes/escape -
by olga storage object get notes/escape - | cmp - escape

# A second login ends the first session, and keeps the project under its new name.
photon project rename staging preview
prints 'works in project preview' by olga login --user olga < olga.password
photon -o json session list --user olga | jq -e 'length == 1'
by olga login --all-projects
eventually prints '["default","staging"]' volumes olga
