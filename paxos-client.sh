#!/usr/bin/env bash
# Writes and reads values and shows the state of the nodes, with a menu or by one command. It works
# with the local cluster, on Kubernetes and with Compose.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
source "$root/scripts/lib/common.sh"
# shellcheck source=scripts/lib/target.sh
source "$root/scripts/lib/target.sh"
# shellcheck source=scripts/lib/survey.sh
source "$root/scripts/lib/survey.sh"
# shellcheck source=scripts/lib/pods.sh
source "$root/scripts/lib/pods.sh"

# How many values or responses the menu shows, and how many letters of each: they fit on 24 lines.
shown_max=10
letters_max=150

client=
proposer=
key=

# first_client: sets `client` to one that is healthy, else to any, unless one was chosen.
first_client() {
    [[ -z $client ]] || return 0
    client=$(well_of_role client)
    [[ -n $client ]] || client=$(of_role client | head -n 1)
    [[ -n $client ]] || fail 3 no_client
}

# first_proposer: sets `proposer` likewise. The leader comes first: the others only forward to it.
first_proposer() {
    [[ -z $proposer ]] || return 0
    proposer=${leader:-$(well_of_role proposer)}
    [[ -n $proposer ]] || proposer=$(of_role proposer | head -n 1)
    [[ -n $proposer ]] || fail 3 no_proposer
}

ask_cluster() { survey || fail 3 nobody_answers "$(text "target_$target")" "$(last_error)"; }

# check_role NODE ROLE: ends unless NODE has it.
check_role() {
    [[ -z $1 || ${role_of[$1]:-} == "$2" ]] ||
        usage_error wrong_role "$1" "$(text "role_$2")" "$(of_role "$2" | tr '\n' ' ')"
}

# write_to NODE VALUE [KEY]: writes through NODE and says what happened. The value is passed on
# standard input: there it may look like an option, and be longer than a command line.
write_to() {
    local name=${3:-${key:-$(</proc/sys/kernel/random/uuid)}}
    local answer code=0
    answer=$(printf '%s' "$2" | at "$1" send - --node "$1" --key "$name" 2>"$errors") || code=$?
    case $code in
        0)
            [[ $answer =~ index\ ([0-9]+),\ slot\ ([0-9]+),\ request\ ([^,]+) ]] || true
            say written "$1" "${BASH_REMATCH[1]:-?}" "${BASH_REMATCH[2]:-?}" "${BASH_REMATCH[3]:-?}"
            ;;
        3) explain not_written "$1" ;;
        4) explain refused "$1" ;;
        5) in_doubt "$1" "$2" "$name" || code=$? ;;
        *) explain not_asked "$1" ;;
    esac
    return "$code"
}

# explain KEY NODE: a sentence of ours, and below it what paxosd said.
explain() {
    local line
    printf '%s' "$red" >&2
    say "$@" >&2
    printf '%s' "$plain" >&2
    while IFS= read -r line; do
        case $line in
            # We know the exit code that kubectl names here, and our own sentence says the others.
            'command terminated with exit code '*) ;;
            'paxosd: the value was not written') ;;
            'paxosd: it is not known whether '*) ;;
            # We offer that ourselves.
            '  hint: send it again with --key '* | '    With this key '*) ;;
            '  '*) wrap "$(safe "$line")" '  ' >&2 ;;
            *) wrap "  $(safe "${line#paxosd: }")" '  ' >&2 ;;
        esac
    done <"$errors"
}

# A write whose outcome is unknown is safe to repeat under its key: it is applied once or never.
in_doubt() {
    explain doubtful "$1"
    if [[ -t 0 ]] && yes_or_no ask_again; then
        write_to "$@"
        return
    fi
    say doubtful_key "$3" >&2
    return 5
}

# shorten: shows the beginning of each line that comes in, and how long it is where that is not all.
shorten() {
    local line screen
    local -a pieces
    find_width
    while IFS= read -r line; do
        ((${#line} <= letters_max)) ||
            line="${line:0:letters_max}… ($(text letters "${#line}"))"
        break_up "$((screen - 2))" "$line"
        printf '  %s\n' "${pieces[@]}"
    done
}

read_values() {
    local answer code=0
    answer=$(at "$client" read --numbered --node "$client" --limit "$shown_max" \
        </dev/null 2>"$errors") || code=$?
    if ((code != 0)); then
        explain not_read "$client"
    elif [[ -z $answer ]]; then
        say no_values
    else
        say newest_values "$shown_max" "$client"
        shorten <<<"$answer"
    fi
    return "$code"
}

responses() {
    local answer index value learned_at learner code=0
    answer=$(at "$client" get "$client" /get-responses --pick /responses \
        --fields index,value,learned_at,learner_id </dev/null 2>"$errors") || code=$?
    if ((code != 0)); then
        explain not_asked "$client"
        return "$code"
    elif [[ -z $answer ]]; then
        say no_responses "$client"
        return
    fi
    say newest_responses "$shown_max" "$client"
    tail -n "$shown_max" <<<"$answer" | while IFS=$'\t' read -r index value learned_at learner; do
        text response "$index" "$value" "${learned_at//\"/}" "${name_of[$learner]:-$learner}"
        printf '\n'
    done | shorten
}

# node_status NODE: whether it is healthy, and everything that it says about itself, a line each.
node_status() {
    local answer code=0 name value
    answer=$(at "$1" get "$1" '/view-logs?limit=0' --pick '' </dev/null 2>"$errors") || code=$?
    if ((code != 0)); then
        explain not_asked "$1"
        return "$code"
    fi
    say node_status "$1" "$(text "role_${role_of[$1]}")" "$(text "state_${state_of[$1]}")"
    while IFS=$'\t' read -r name value; do
        # Other commands show these better.
        case $name in
            events | name | role | recent_* | shared_data) continue ;;
        esac
        fit "$name" 24
        printf '%s%s\n' "$fitted" "$value"
    done <<<"$answer" | shorten
}

leader_status() {
    if [[ -n $leader ]]; then
        say headline_leader "$leader"
        node_status "$leader"
    else
        printf '%s' "$red"
        say headline_no_leader
        printf '%s' "$plain"
        why_no_leader
        return 3
    fi
}

system_status() {
    headline
    printf '\n\n'
    health_table
    can_choose || {
        printf '\n'
        [[ -n $leader ]] || why_no_leader
        return 3
    }
}

open_urls() {
    local name url first=
    while read -r name url; do
        fit "$name" 20
        printf '  %s%s\n' "$fitted" "$url"
        [[ -n $first || $url != http*/health ]] || first=$url
    done < <(urls)
    [[ -n $first ]] || return 0
    # The monitor port takes no writes, so a browser can do no harm there.
    first=${first%/health}/view-logs
    for browser in wslview xdg-open; do
        if has "$browser"; then
            say opening "$first"
            "$browser" "$first" >/dev/null 2>&1 || true
            return
        fi
    done
    say no_browser "$first"
}

# ask_line PROMPT: sets `line` to the line that is typed; fails at the end of the input. On a
# terminal the line can be edited. Tab is a letter there, and each pasted line counts as typed: with
# bracketed paste, `read` would drop all lines but the first.
ask_line() {
    line=
    if [[ -t 0 ]]; then
        bind 'set disable-completion on' 2>/dev/null || true
        bind 'set enable-bracketed-paste off' 2>/dev/null || true
        IFS= read -re -p "$1" line
    else
        IFS= read -r line || [[ -n $line ]]
    fi
}

# choose ROLE NOW: sets `chosen` to a node of the role, by number or name; an empty line keeps NOW.
choose() {
    local -a names
    local name number=0
    mapfile -t names < <(of_role "$1")
    for name in "${names[@]}"; do
        ((number += 1))
        printf '  %s  %s (%s)%s\n' "$number" "$name" "$(text "state_${state_of[$name]}")" \
            "$([[ $name != "$2" ]] || printf '  <')"
    done
    ask_line "$(text which "$2")" || return 1
    chosen=$2
    [[ -n $line ]] || return 0
    for number in "${!names[@]}"; do
        if [[ $line == "$((number + 1))" || $line == "${names[number]}" ]]; then
            chosen=${names[number]}
            return
        fi
    done
    say no_such_choice "$(safe "$line")"
    return 1
}

# send_value NODE: asks for a value and writes it.
send_value() {
    ask_line "$(text value_prompt "$1")" || return 0
    if [[ -z $line ]]; then
        say nothing_sent
        return
    fi
    write_to "$1" "$line"
}

# clear_screen: the menu and the result of a choice each get the screen for themselves.
clear_screen() { [[ ! -t 0 || ! -t 1 ]] || printf '\e[H\e[2J'; }

show_menu() {
    clear_screen
    printf '%s' "$bold"
    say client_title "$(text "target_$target")"
    printf '%s' "$plain"
    headline
    printf '\n\n'
    say menu "$client"
}

act() {
    case $1 in
        1)
            if choose client "$client"; then
                client=$chosen
                say client_chosen "$client"
            fi
            ;;
        2) send_value "$client" ;;
        3) read_values ;;
        4) responses ;;
        5) node_status "$client" ;;
        6) leader_status ;;
        7)
            proposer=
            first_proposer
            ! choose proposer "$proposer" || send_value "$chosen"
            ;;
        8) system_status ;;
        *) say no_such_choice "$(safe "$1")" ;;
    esac
}

menu() {
    while true; do
        if ! survey; then
            warn nobody_answers "$(text "target_$target")" "$(last_error)"
            [[ -t 0 ]] || exit 3
        else
            first_client
            show_menu
            ask_line "$(text choice_prompt)" || return 0
            case $line in
                q | Q) return ;;
                '') continue ;;
            esac
            clear_screen
            # The error has been printed, and the menu goes on.
            act "$line" || true
        fi
        printf '\n'
        [[ ! -t 0 ]] || ask_line "$(text enter_prompt)" || return 0
    done
}

# take_options ARG...: reads our options, wherever they stand, and sets `words` to the rest. Nothing
# after -- is an option.
take_options() {
    words=()
    while (($# > 0)); do
        case $1 in
            --target) wanted=$(value_of "$@") || exit; shift ;;
            -c | --client) client=$(value_of "$@") || exit; shift ;;
            --key) key=$(value_of "$@") || exit; shift ;;
            -p | --proposer) proposer=$(value_of "$@") || exit; shift ;;
            --target=* | --client=* | --key=* | --proposer=*)
                set -- "${1%%=*}" "${1#*=}" "${@:2}"
                continue
                ;;
            --)
                words+=("${@:2}")
                return
                ;;
            *) words+=("$1") ;;
        esac
        shift
    done
}

# no_more_than COUNT: refuses unknown options, and more words than the command takes.
no_more_than() {
    local word
    for word in "${words[@]}"; do
        case $word in
            -h | --help)
                say help_client
                exit
                ;;
            -*) usage_error no_such_option "$word" ;;
        esac
    done
    ((${#words[@]} <= $1)) || usage_error too_many "$verb"
}

wanted=
verb=
words=()
# The command is the first word that is neither an option nor its value.
before=()
while (($# > 0)) && [[ -z $verb ]]; do
    case $1 in
        -h | --help | help)
            say help_client
            exit
            ;;
        --target | -c | --client | --key | -p | --proposer)
            value_of "$@" >/dev/null || exit
            before+=("$1" "$2")
            shift
            ;;
        --*=*) before+=("$1") ;;
        -*) usage_error no_such_option "$1" ;;
        *) verb=$1 ;;
    esac
    shift
done
take_options "${before[@]}"
no_more_than 0
verb=${verb:-menu}
case $verb in
    write | direct-write)
        # A single word is the value, even if it begins with a dash.
        if (($# == 1)); then
            words=("$1")
        else
            take_options "$@"
        fi
        ((${#words[@]} == 1)) || usage_error one_value "$verb"
        ;;
    # paxosd checks the other options itself.
    read) take_options "$@" ;;
    status)
        take_options "$@"
        no_more_than 1
        ;;
    menu | responses | open)
        take_options "$@"
        no_more_than 0
        ;;
    *) usage_error no_such_verb "$verb" 'write, direct-write, read, responses, status, open' ;;
esac
set -- "${words[@]}"

with_errors_file
choose_target "$wanted"
if [[ $verb == menu ]]; then
    menu
    exit
fi
ask_cluster
check_role "$client" client
check_role "$proposer" proposer
first_client
case $verb in
    write) write_to "$client" "$1" ;;
    direct-write)
        first_proposer
        write_to "$proposer" "$1"
        ;;
    read) at "$client" read --node "$client" --numbered "$@" </dev/null ;;
    responses) responses ;;
    status)
        if (($# == 0)); then
            system_status
        else
            [[ -n ${role_of[$1]:-} ]] || usage_error no_such_node "$1"
            node_status "$1"
        fi
        ;;
    open) open_urls ;;
esac
