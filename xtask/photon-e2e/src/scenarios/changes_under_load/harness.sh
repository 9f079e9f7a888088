# shellcheck shell=bash
# Runs the rows of a table while the clients of clients.py use the cloud. ROW is a pattern that selects rows by name.
#
# A row starts with its [name], and has these fields. Lines that start with a space continue the previous one.
#
#   setup        a shell command; repeatable. Before the first row, it prepares the whole table
#   shop, crew   the row's command, typed by that project's editor
#   operator     the same, typed by the operator
#   refused      the command must fail with this text
#   until        a shell condition. Clients are observed until it holds, for effects that come after the command
#   interrupts   the clients that must fail. All others must not
#   lists        the resources that the command must list, separated by commas
#   repair       a shell command that restores the initial state; repeatable
#   disturbs     the clients that the setup or the repair may interrupt, besides those of `interrupts`
#   restores     the clients that the setup stops, and that must work again after the command
#   absent       the clients that the setup stops until the repair
#   closes       the open HTTP connections that the server may end once, with `Connection: close`
#
# A client's name with a + also stands for its connection that stays open, and @web-1 for all clients of that instance.
# shellcheck source=/dev/null
. "$(dirname "$0")/cloud.sh"
. "$(dirname "$0")/steps.sh"

# The clients of each resource that a command can list. At least one of them must notice the interruption.
declare -A clients_of=(
    [site shop]='https https-open'
    [site docs]='docs docs-http'
    [site blog]='crew-https crew-https-open'
    [site door]='door door-open'
    [listener door-6007]='door door-open'
    [instance web-1]='volume forward forward-open peer peer-open'
    [port web-1]='forward forward-open peer peer-open'
    [port app]='peer peer-open nat nat-open'
    [port api]='floating floating-open'
    [port worker]='routed routed-open'
    [port blog]='crew-forward crew-forward-open crew-peer crew-peer-open'
    [port cron]='crew-peer crew-peer-open crew-nat crew-nat-open'
    [bucket shop-data]='s3-read s3-write'
    [zone shop.example]='dns'
)
declare -A row
failed_rows=()
row_count=0

start_clients() {
    rm -f requests responses
    mkfifo requests responses
    python3 -B "$(dirname "$0")/clients.py" < requests > responses &
    exec {requests}> requests {responses}< responses
    ask_clients settle > unsettled
    diff /dev/null unsettled >&2
    ask_clients failures > /dev/null
}

ask_clients() {
    local line
    echo "$*" >&"$requests"
    while read -ru "$responses" line; do
        [[ -n $line ]] || return 0
        echo "$line"
    done
    echo 'clients.py has exited' >&2
    exit 1
}

# clients FIELD...: the client names in these fields of the row.
clients() {
    local field
    for field; do echo "${row[$field]:-}"; done |
        sed -E 's/@web-1/https+ forward+ peer+ volume/; s/([a-z0-9-]+)\+/\1 \1-open/g' | xargs
}

is_among() { [[ " $2 " == *" $1 "* ]]; }
report() { echo "  $*" >> verdict; }

# run_steps FIELD: a setup stops at its first failure, and a repair continues.
run_steps() {
    local step steps
    mapfile -t steps < <(printf %s "${row[$1]:-}")
    for step in "${steps[@]}"; do
        eval "$step" < /dev/null > step.log 2>&1 || {
            report "the $1 failed: $step: $(tail -5 step.log)"
            [[ $1 == repair ]] || return 1
        }
    done
}

# check_failures PHASE ALLOWED: leaves the failures in failures.txt.
check_failures() {
    local client count evidence
    ask_clients failures > failures.txt
    while read -r client count evidence; do
        if is_among "$client" "$(clients closes)" && [[ $count == 1 && $evidence == *GracefulClose* ]]; then continue; fi
        is_among "$client" "$2" || report "the $1 interrupted $client ($count failures): $evidence"
    done < failures.txt
}

# settle PHASE [SKIPPED]: waits until the clients work.
settle() {
    local client evidence
    ask_clients settle "${2:-}" > unsettled
    while read -r client evidence; do report "$client does not work after the $1: $evidence"; done < unsettled
    check_failures "$1" "$(clients interrupts disturbs restores absent)"
}

run_command() {
    local status=0
    ask_clients begin
    eval "${row[command]}" < /dev/null > command.out 2> command.err || status=$?
    if [[ -z ${row[refused]:-} ]]; then
        ((status == 0)) || report "the command failed: $(tail -5 command.err)"
    elif ((status == 0)) || ! grep -qF -- "${row[refused]}" command.err; then
        report "the command was not refused with \"${row[refused]}\": exit status $status: $(tail -5 command.err)"
    fi
    if [[ -n ${row[until]:-} ]]; then
        WITHIN=150 eventually eval "${row[until]}" < /dev/null || report "the condition never held: ${row[until]}"
    fi
}

check_interruptions() {
    local client
    if [[ -n ${row[restores]:-} ]]; then settle command; fi
    ask_clients observe "$(clients interrupts)"
    check_failures command "$(clients interrupts absent)"
    for client in $(clients interrupts); do
        grep -q "^$client " failures.txt || report "the command did not interrupt $client"
    done
}

check_list() {
    local expected actual resource client
    expected=$(tr , '\n' <<< "${row[lists]:-}" | sed 's/^ *//' | sort -u | paste -sd,)
    actual=$(awk -F: '!/^  / { listing = /^This interrupts:$/; next } listing { print substr($1, 3) }' command.err | sort -u)
    if [[ $(paste -sd, <<< "$actual") != "$expected" ]]; then
        report "the command listed [$(paste -sd, <<< "$actual")] instead of [$expected]"
    fi
    while read -r resource; do
        [[ -n $resource && $resource != unknown ]] || continue
        for client in ${clients_of[${resource% of project *}]:-}; do
            if grep -q "^$client " failures.txt; then continue 2; fi
        done
        report "the command listed $resource, but none of its clients was interrupted"
    done <<< "$actual"
}

run_row() {
    local start=$SECONDS outcome=ok
    : > verdict
    if run_steps setup; then
        if [[ -n ${row[setup]:-} ]]; then settle setup "$(clients restores absent)"; fi
        run_command
        check_interruptions
        check_list
    fi
    run_steps repair
    if [[ -n ${row[repair]:-}${row[interrupts]:-} || -s verdict ]]; then settle repair; fi
    row_count=$((row_count + 1))
    if [[ -s verdict ]]; then
        outcome=FAILED
        failed_rows+=("${row[name]}")
    fi
    echo "$outcome ${row[name]} ($((SECONDS - start)) s): ${row[command]}" | cat - verdict | tee -a verdicts >&2
}

# Runs the fields that were read last: the table's own setup, or a row.
finish_row() {
    # shellcheck disable=SC2053 # ROW is a pattern.
    if [[ -z ${row[name]:-} ]]; then
        : > verdict
        run_steps setup || { cat verdict >&2 && return 1; }
        ask_clients settle > unsettled
        diff /dev/null unsettled >&2
        ask_clients failures > /dev/null
    elif [[ ${row[name]} == ${ROW:-*} ]]; then
        run_row
    fi
}

# run_rows FILE
run_rows() {
    local line lines field
    mapfile -t lines < <(grep -v '^#' "$1" | sed -z 's/\n  */ /g' | grep .)
    row=()
    for line in "${lines[@]}"; do
        field=${line%%: *}
        case $field in
            \[*\])
                finish_row
                row=([name]=${line:1:-1})
                ;;
            shop | crew | operator) row[command]="$field ${line#*: }" ;;
            setup | repair) row[$field]+=${line#*: }$'\n' ;;
            refused | until | interrupts | lists | disturbs | restores | absent | closes) row[$field]=${line#*: } ;;
            *) echo "$1: unknown field: $line" >&2 && return 1 ;;
        esac
    done
    finish_row
}

# run_table NAME
run_table() {
    create_cloud
    start_clients
    run_rows "$(dirname "$0")/tables/$1.txt"
    echo "$row_count rows" > notes
    ((row_count > 0)) || { echo "no row matches $ROW" >&2 && return 1; }
    ((${#failed_rows[@]} == 0)) || { grep -v '^ok ' verdicts >&2 && return 1; }
}
