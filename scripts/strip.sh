#!/bin/sh
# Copies a program for the image, without the names of the libraries' functions. The backtrace of a
# panic still names the functions of paxosd.
#
#   scripts/strip.sh PROGRAM COPY
set -eu

copy=${2:?give the program and its copy}
kept=$(mktemp)
trap 'rm -f "$kept"' EXIT

# A mangled name gives each crate as `Cs`, a hash, `_`, and the length and text of its name. The first
# crate defines the function. Later ones only define its type arguments, as in `Vec<Slot>::push`.
own_function='^Cs[0-9A-Za-z]*_[0-9]+paxosd'
# objcopy refuses an empty list.
echo main >"$kept"
nm --portability -- "$1" |
    awk -v own="$own_function" 'substr($1, index($1, "Cs")) ~ own || /short_backtrace/ { print $1 }' \
        >>"$kept"
objcopy --strip-all --keep-symbols="$kept" -- "$1" "$copy"
