#!/bin/sh
# Changes a guest's authorized keys. Each line of the input is "keep BLOB", "remove BLOB" or "add PUBLIC_KEY".
#
# The accounts that have one of these keys get the change. A new key copies the options of that key, such as
# cloud-init's refusal of a login as root. If no account has one, the first ordinary user gets the keys, or root.
set -eu
accounts=${1:-/etc/passwd}
changes=$(cat)

# Prints the edited file. Exits with 3 if the file has none of the keys.
# shellcheck disable=SC2016,SC2089 # This is awk's program.
EDIT='
FILENAME != file {
    blob = $1 == "add" ? $3 : $2
    action[blob] = $1
    if ($1 == "add") {
        added[++count] = substr($0, 5)
        blobs[count] = blob
    }
    next
}
{
    for (i = 2; i <= NF && !($i in action); i++) {}
    if (i <= NF && $1 !~ /^#/) {
        if (!found++) options = substr($0, 1, index($0, $(i - 1)) - 1)
        present[$i] = 1
        if (action[$i] == "remove") next
    }
    print
}
END {
    for (i = 1; i <= count; i++) if (!(blobs[i] in present)) print options added[i]
    exit found ? 0 : 3
}'

# Runs as the account, so that its links cannot lead to other files. Prints a line if it has changed the file.
# shellcheck disable=SC2016 # The account's shell expands the variables.
REPLACE='
set -eu
umask 077
file=$DIRECTORY/authorized_keys
mkdir -p "$DIRECTORY"
touch "$file"
status=0
awk -v file="$file" "$EDIT" - "$file" >"$file.new" || status=$?
if [ "$status" = 0 ] || [ "$status$IS_DEFAULT" = 3yes ]; then
    mv "$file.new" "$file"
    restorecon -R "$DIRECTORY" 2>/dev/null || true
    echo changed
else
    rm "$file.new"
    [ "$status" = 3 ]
fi'
# shellcheck disable=SC2090 # It is passed as one argument.
export EDIT

# edit USER UID HOME IS_DEFAULT
edit() {
    export DIRECTORY="$3/.ssh" IS_DEFAULT="$4"
    if [ "$2" = "$(id -u)" ]; then
        printf '%s\n' "$changes" | sh -c "$REPLACE"
    else
        printf '%s\n' "$changes" | su -s /bin/sh -c "$REPLACE" "$1"
    fi
}

blobs=$(printf '%s\n' "$changes" | awk '{ print $1 == "add" ? $3 : $2 }')
changed=
while IFS=: read -r user _ uid _ _ home _; do
    file=$home/.ssh/authorized_keys
    if [ -f "$file" ] && grep -qF "$blobs" "$file"; then
        changed=$changed$(edit "$user" "$uid" "$home" no)
    fi
done <"$accounts"

if [ -z "$changed" ] && printf '%s\n' "$changes" | grep -q '^add '; then
    account=$(awk -F: '$3 == 1000 { print; exit }' "$accounts")
    IFS=: read -r user _ uid _ _ home _ <<END
${account:-$(grep -m 1 '^root:' "$accounts")}
END
    edit "$user" "$uid" "$home" yes
fi
sync
