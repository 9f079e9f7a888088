# shellcheck shell=bash
# Helpers of the benchmarks that fill a cloud through its API and write the file `figures`.

# figure NAME EXPRESSION UNIT
figure() { jq -nc --arg name "$1" --arg unit "$3" "{\$name, value: ($2), \$unit}" >> figures; }

# median_figure NAME UNIT [DIVISOR]: the median and the range of the numbers in the input.
median_figure() {
    jq -sc --arg name "$1" --arg unit "$2" \
        "map(. / ${3:-1}) | sort | {\$name, value: .[length / 2 | floor], \$unit, range: (if length > 1 then [first, last] else null end)}" >> figures
}

# call_api PORT SERVICE/METHOD: sends each line of the input as a request to n1, on one connection.
call_api() {
    jq -r --arg url "https://192.168.1.10:$1/$2" --arg token "$(< n1/pki/admin.token)" \
        '"next", "url \($url)", "cacert n1/pki/ca.crt", "oauth2-bearer \($token)", "fail-with-body", "json \(tojson | tojson)"' |
        tail -n +2 > requests
    curl -sS --fail-early --config requests > responses || { tail -c 500 responses >&2 && return 1; }
}
