# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Functions that all scripts share: messages in the user's language, errors, and checks. Every
# script sources this file first. It reads the language from the environment, and then sets LC_ALL
# to a locale in which bash counts letters and not bytes.

namespace=${PAXOS_NAMESPACE:-paxos}
here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.." && pwd)

# The first of these variables that is not empty names the language, as POSIX says.
case ${LC_ALL:-${LC_MESSAGES:-${LANG:-}}} in
    pt*) language=pt ;;
    *) language=en ;;
esac

# An older bash cannot even read the table of messages. macOS comes with 3.2.
case $BASH_VERSION in
    [1-3].* | 4.[0-3].*)
        too_old='needs bash 4.4 or newer, not'
        [[ $language != pt ]] || too_old='precisa do bash 4.4 ou mais novo, não do'
        printf '%s: %s %s\n  macOS: brew install bash\n' "${0##*/}" "$too_old" "$BASH_VERSION" >&2
        exit 1
        ;;
esac
export LC_ALL=C.UTF-8

# shellcheck source=messages.sh
source "$here/scripts/lib/messages.sh"

# text KEY ARG...: prints a message of the table, without a newline.
text() {
    local format=${messages[$1]?"there is no message $1"}
    shift
    # shellcheck disable=SC2059 # The formats are those of our own table.
    printf -- "$format" "$@"
}

# say KEY ARG...: prints a message on a line of its own.
say() {
    local said
    # The x keeps the line ends at the end of a message.
    said=$(text "$@" && printf x)
    wrap "${said%x}"
}

# find_width: sets `screen` to the columns of the terminal. Without a terminal there is no limit: in
# a file a message stays on one line, where it can be searched for.
find_width() {
    local height=''
    screen=1000000
    [[ -t 1 ]] || return 0
    read -r height screen < <(stty size </dev/tty 2>/dev/null) || true
    ((${screen:-0} > 0)) || screen=80
}

# wrap TEXT [SPACES]: prints it, and breaks lines that are too long for the terminal between words.
# The rest of a line is indented like its beginning, and by SPACES. A word that is longer than a
# line stays whole.
wrap() {
    local line indent head screen
    if ((${#1} <= 60)); then
        printf '%s\n' "$1"
        return
    fi
    find_width
    while IFS= read -r line; do
        indent=${line%%[! ]*}${2:-}
        while ((${#line} > screen)); do
            head=${line:0:screen+1}
            head=${head% *}
            ((${#head} > ${#indent} && ${#head} <= screen)) || break
            printf '%s\n' "$head"
            line=$indent${line:${#head}+1}
        done
        printf '%s\n' "$line"
    done <<<"$1"
}

# break_up WIDTH TEXT: sets `pieces` to all of TEXT in lines of that width, broken between words
# where that is possible, and within one where it is not.
break_up() {
    local rest=$2 head
    pieces=()
    while ((${#rest} > $1)); do
        head=${rest:0:$1+1}
        if [[ ${head# } == *' '* ]]; then head=${head% *}; else head=${rest:0:$1}; fi
        pieces+=("$head")
        rest=${rest:${#head}}
        rest=${rest# }
    done
    pieces+=("$rest")
}

# warn KEY ARG...: prints a message to standard error, after the name of the script.
warn() {
    local said
    said=$(text "$@")
    wrap "${0##*/}: $said" '  ' >&2
}

# fail CODE KEY ARG...: says what is wrong, and exits with CODE.
fail() {
    local code=$1
    shift
    warn "$@"
    exit "$code"
}

# usage_error KEY ARG...: the same for a wrong command line.
usage_error() {
    warn "$@"
    say see_help "${0##*/}" >&2
    exit 2
}

# value_of OPTION VALUE...: the value that must follow an option.
value_of() {
    (($# >= 2)) || usage_error option_needs_value "$1"
    printf '%s' "$2"
}

# number_of OPTION VALUE...: the same for a whole number from 1 on.
number_of() {
    local number
    number=$(value_of "$@") || exit
    [[ $number =~ ^[1-9][0-9]{0,5}$ ]] || usage_error option_needs_number "$1" "$number"
    printf '%s' "$number"
}

has() { command -v "$1" >/dev/null 2>&1; }

# is_among WORD WORD...
is_among() { [[ " ${*:2} " == *" $1 "* ]]; }

# joined WORD...: with commas between them.
joined() {
    printf '%s' "$1"
    (($# == 1)) || printf ', %s' "${@:2}"
}

# need TOOL KEY: if TOOL is missing, exits and says what to do.
need() { has "$1" || fail 1 "$2" "$1"; }

# yes_or_no KEY ARG...: asks a question; an empty answer means no.
yes_or_no() {
    local answer
    text "$@"
    text yes_no_mark
    IFS= read -r answer || printf '\n'
    [[ $answer =~ ^[yYsS] ]]
}

# Colours, on a terminal whose user did not turn them off.
bold='' dim='' red='' green='' yellow='' plain=''
if [[ -t 1 && -z ${NO_COLOR:-} && ${TERM:-dumb} != dumb ]]; then
    bold=$'\e[1m' dim=$'\e[2m' red=$'\e[31m' green=$'\e[32m' yellow=$'\e[33m' plain=$'\e[0m'
fi

# fit TEXT WIDTH: sets `fitted` to TEXT, cut or padded with spaces to WIDTH letters. printf would
# count bytes.
fit() {
    local room=$(($2 - ${#1}))
    if ((room >= 0)); then
        printf -v fitted '%s%*s' "$1" "$room" ''
    elif (($2 > 1)); then
        fitted=${1:0:$2-1}…
    else
        fitted=${1:0:$2}
    fi
}

# safe TEXT: prints it without control characters, so that it cannot change the terminal.
safe() { printf '%s' "${1//[[:cntrl:]]/?}"; }
