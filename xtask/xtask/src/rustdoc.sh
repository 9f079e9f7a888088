#!/bin/sh
# Documents a crate into a folder of its own, which nobody reads: only what is wrong with it is of interest.
folder='' page=''
for word do
    shift
    if [ "$folder" = next ]; then
        folder=
        page=$word/$CARGO_CRATE_NAME/index.html
        word=$word-apart/$CARGO_CRATE_NAME
    elif [ "$word" = -o ]; then
        folder=next
    fi
    set -- "$@" "$word"
done
rustdoc "$@" || exit
# Without this page, cargo documents the crate again each time.
[ -z "$page" ] || { mkdir -p "${page%/*}" && touch "$page"; }
