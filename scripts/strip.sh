#!/bin/sh
# Copies a program for the image, without the names of the libraries' functions. The backtrace of a
# panic still names the functions of paxosd, but not the drop glue of its types.
#
#   scripts/strip.sh PROGRAM COPY
set -eu

exec strip --strip-all --wildcard --keep-symbol='*short_backtrace*' \
    --keep-symbol='_ZN*paxosd*' --keep-symbol='_R*paxosd*' --keep-symbol='!*drop_in_place*' \
    -o "${2:?give the program and its copy}" -- "$1"
