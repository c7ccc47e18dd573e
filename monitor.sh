#!/usr/bin/env bash
# Shows all nodes on one screen that updates itself: a section for each role, and what each node did
# last. In a pipe or a file it prints a block of lines for each update.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
source "$root/scripts/lib/common.sh"
# shellcheck source=scripts/lib/target.sh
source "$root/scripts/lib/target.sh"
# shellcheck source=scripts/lib/survey.sh
source "$root/scripts/lib/survey.sh"
# shellcheck source=scripts/lib/controller.sh
source "$root/scripts/lib/controller.sh"

interval=3
follow=yes
verbose=
kubectl_logs=
roles=()
wanted=

# Lines of its log that --kubectl-logs shows of each node.
log_lines=5
# Events of each node: in a file, and at most.
events_plain=3
events_max=20
# Letters of a line in a file.
plain_width=120
# On a narrower screen each node has only one number beside its state.
wide=100
# Letters that a screen shows of a long text, such as the newest value.
letters_max=200

while (($# > 0)); do
    case $1 in
        -h | --help)
            say help_monitor
            exit
            ;;
        -p | --proposers) roles+=(proposer) ;;
        -a | --acceptors) roles+=(acceptor) ;;
        -l | --learners) roles+=(learner) ;;
        -c | --clients) roles+=(client) ;;
        -i | --interval) interval=$(number_of "$@") || exit; shift ;;
        -n | --no-follow) follow= ;;
        -v | --verbose) verbose=yes ;;
        -k | --kubectl-logs) kubectl_logs=yes ;;
        --target) wanted=$(value_of "$@") || exit; shift ;;
        --*=*)
            set -- "${1%%=*}" "${1#*=}" "${@:2}"
            continue
            ;;
        *) usage_error no_such_option "$1" ;;
    esac
    shift
done
((${#roles[@]} > 0)) || roles=(proposer acceptor learner client)

on_screen=
[[ -z $follow || ! -t 1 ]] || on_screen=yes

with_errors_file
choose_target "$wanted"

# The lines that will be drawn.
frame=()
# Lines of the screen, of the header that stays on it, of the rest, and those scrolled past.
height=24 fixed=2 page=1 top=0
declare -A events_of=()

# look: asks the cluster, and keeps the answers until the next look.
look() {
    asked_at=$(TZ=UTC printf '%(%F %T)T' -1)
    problem='' mistakes=''
    events_of=()
    look_at_controller
    if ! survey; then
        problem=$(text nobody_answers "$(text "target_$target")" "$(last_error)")
        return
    fi
    local name line
    # paxosd warns if the nodes refuse their file. The mistakes follow, up to its next message.
    mistakes=$(awk '/^(paxosd: |command terminated)/ { is_it = /^paxosd: warning/; next } is_it' "$errors")
    mistakes=$(unreported_mistakes "$mistakes")
    anywhere logs --limit "$events_max" || true
    while read -r name _ line; do
        # Newest first.
        [[ -z $name ]] || events_of[$name]=$line$'\n'${events_of[$name]:-}
    done <<<"$answer"
}

# shown ROLE: its nodes, where the role is wanted.
shown() {
    [[ " ${roles[*]} " != *" $1 "* ]] || of_role "$1"
}

# put TEXT: a line of the frame.
put() { frame+=("$1"); }

# put_all COLOUR TEXT: all of TEXT, on as many lines as it needs.
put_all() {
    local piece width=$width
    local -a pieces
    [[ -t 1 ]] || width=1000000
    break_up "$((width - 2))" "$2"
    for piece in "${pieces[@]}"; do
        put "  $1$piece$plain"
    done
}

header() {
    local title line
    title=$(text monitor_title "$(text "target_$target")")
    put "$bold$title$plain  $dim$asked_at UTC${follow:+  $(text every "$interval")}$plain"
    if [[ -n $problem ]]; then
        put_all "$red" "$problem"
    else
        put "$(headline)"
        [[ -z $mistakes ]] || put_all "$yellow" "$(text file_refused "$(safe "${mistakes//$'\n'/; }")")"
    fi
    while IFS= read -r line; do
        case $line in
            '  '*) put_all "$(controller_tone)" "${line#  }" ;;
            *) put "$(controller_tone)$line$plain" ;;
        esac
    done < <(controller_lines)
}

# captions ROLE: sets `first` and `second` to the names of its two numbers.
captions() {
    first=$(text column_slot) second=
    case $1 in
        acceptor) second=$(text column_trimmed) ;;
        learner) second=$(text column_index) ;;
        client) first=$(text column_in_flight) ;;
    esac
    fit_numbers "$1"
}

# fit_numbers ROLE: leaves `first` alone where there is no room for both numbers. Of a learner its
# newest index says more than its slot.
fit_numbers() {
    ((width < wide)) || return 0
    [[ $1 != learner ]] || first=$second
    second=
}

# columns NAME STATE FIRST SECOND [COLOUR]: sets `row` to them, side by side, and `row_width`.
columns() {
    local fitted
    row=
    fit "$1" 11
    row+=$fitted
    fit "$2" "$state_width"
    row+=${5:-}$fitted${5:+$plain}
    fit "$3" 10
    row+=$fitted
    row_width=$((11 + state_width + 10))
    ((width >= wide)) || return 0
    fit "$4" 8
    row+=$fitted
    row_width=$((row_width + 8))
}

# find_state_width: sets `state_width` to the room that the longest state needs.
find_state_width() {
    local name state
    state=$(text column_state)
    state_width=${#state}
    for name in "${nodes[@]}"; do
        state=$(text "state_${state_of[$name]}")
        ((${#state} <= state_width)) || state_width=${#state}
    done
    ((state_width += 2))
}

# event LINE: sets `at` to the time of an event, and `pieces` to its text, on as many lines as it
# needs. The 15 digits of a ballot are left out where they do not fit.
event() {
    local kind said
    local room=$((width - row_width - 9))
    read -r at kind said <<<"$1" || true
    at=${at#*T}
    at=${at%%.*}
    said=${said:-$kind}
    while ((${#said} > room)) && [[ $said =~ ^(.*)\ (at|with)\ ballot\ [0-9]+(.*)$ ]]; do
        said=${BASH_REMATCH[1]%,}${BASH_REMATCH[3]}
    done
    if ((${#said} > room)) && [[ $said =~ ^(.*)\ ballot\ [0-9]+([0-9]{5}.*)$ ]]; then
        said="${BASH_REMATCH[1]} ballot …${BASH_REMATCH[2]}"
    fi
    break_up "$((room > 1 ? room : 1))" "$said"
}

# section ROLE EVENTS: a title, and each node with its newest events.
section() {
    local name row row_width first second tone line count most at piece
    local -a pieces
    captions "$1"
    columns "$(text "section_$1")" "$(text column_state)" "$first" "$second"
    put "$bold$row$(text column_events)$plain"
    for name in $(of_role "$1"); do
        tone_of "$name"
        numbers_of "$name"
        fit_numbers "$1"
        columns "$name" "$(text "state_${state_of[$name]}")" "$first" "$second" "$tone"
        count=0 most=$2
        if ((spare > 0)); then
            spare=$((spare - 1)) most=$(($2 + 1))
        fi
        while IFS= read -r line && ((count < most)); do
            [[ -n $line ]] || continue
            event "$line"
            for piece in "${pieces[@]}"; do
                ((count < most)) || break
                ((count += 1))
                # The last line of a node shows that the text goes on.
                ((count < most)) || [[ $piece == "${pieces[-1]}" ]] || piece=${piece%?}…
                put "$row$dim$at$plain $piece"
                columns '' '' '' ''
                at='        '
            done
        done <<<"${events_of[$name]:-}"
        ((count > 0)) || put "$row"
        [[ -z ${reason_of[$name]} ]] || put_all "$red" "${reason_of[$name]}"
        [[ -z $verbose ]] || state_lines "$name"
        [[ -z $kubectl_logs ]] || own_log "$name"
    done
}

# state_lines NODE: everything that it says about itself.
state_lines() {
    local name value all=
    at "$1" get "$1" '/view-logs?limit=0' --pick '' </dev/null >"$states/$1" 2>"$errors" || true
    while IFS=$'\t' read -r name value; do
        case $name in
            events | id | name | role) continue ;;
        esac
        [[ ! -t 1 ]] || ((${#value} <= letters_max)) || value=${value:0:letters_max}…
        all+="  $name=$value"
    done <"$states/$1"
    [[ -z $all ]] || put_all "$dim" "${all#  }"
}

# own_log NODE: the last lines of what it prints.
own_log() {
    local line
    while IFS= read -r line; do
        put_all "$dim" "| $(safe "$line")"
    done < <(node_log "$1" "$log_lines" 2>&1)
}

# draw: makes the frame, for the size that the screen has now.
draw() {
    local role rows=0 sections=0 name events=$events_plain spare=0 width=$plain_width room
    local state_width
    frame=()
    if [[ -t 1 ]]; then
        read -r height width < <(stty size </dev/tty 2>/dev/null || printf '24 80\n')
    fi
    header
    fixed=$((${#frame[@]} < 6 ? ${#frame[@]} : 6))
    find_state_width
    [[ -n $problem ]] || for role in proposer acceptor learner client; do
        name=$(shown "$role" | wc -l)
        ((name == 0)) || ((sections += 1, rows += name))
    done
    if [[ -t 1 ]] && ((rows > 0)); then
        # The nodes share the free lines of the screen for their events.
        room=$((height - 1 - ${#frame[@]} - sections))
        for name in "${nodes[@]}"; do
            [[ -z ${reason_of[$name]} || -z $(shown "${role_of[$name]}") ]] || ((room -= 1))
        done
        events=$((room / rows))
        if ((events < 1)) || [[ -n $verbose$kubectl_logs ]]; then
            # The details that were asked for need the room.
            events=1
        elif ((events >= events_max)); then
            events=$events_max
        else
            spare=$((room % rows))
        fi
    fi
    [[ -n $problem ]] || for role in proposer acceptor learner client; do
        [[ -z $(shown "$role") ]] || section "$role" "$events"
    done
    if [[ -n $on_screen ]]; then
        paint
    else
        printf '%s\n' "${frame[@]}"
    fi
}

# paint: writes the frame over the one before, in one go, so that nothing flickers. The last line
# has no line end, so that nothing scrolls. Each line is cleared before it is written: if it was
# cleared after that, a full line would lose its last letter.
paint() {
    local line out=$'\e[H' count=$((${#frame[@]} - fixed)) footer
    page=$((height - 1 - fixed > 1 ? height - 1 - fixed : 1))
    ((top <= count - page)) || top=$((count - page))
    ((top >= 0)) || top=0
    for line in "${frame[@]:0:fixed}" "${frame[@]:fixed+top:page}"; do
        out+=$'\e[K'$line$plain$'\n'
    done
    if ((count > page)); then
        footer=$(text more_lines "$((top + 1))" "$((top + page))" "$count")
    else
        footer=$(text monitor_keys)
    fi
    printf '%s\e[J%s' "$out" "$dim$footer$plain"
}

# scroll KEY: moves through the frame, with the keys of `less`.
scroll() {
    local key=$1 more
    while [[ $key == $'\e'* && $key != *[A-NP-Z~] ]] && IFS= read -rsn 1 -t 0.05 more; do
        key+=$more
    done
    case $key in
        j | $'\e'?B) top=$((top + 1)) ;;
        k | $'\e'?A) top=$((top - 1)) ;;
        ' ' | $'\e[6~') top=$((top + page)) ;;
        b | $'\e[5~') top=$((top - page)) ;;
        g | $'\e'?H | $'\e[1~') top=0 ;;
        G | $'\e'?F | $'\e[4~') top=${#frame[@]} ;;
    esac
    paint
}

# enter_screen: switches to the second screen of the terminal, without a cursor and without
# wrapping. However the script ends, `leave` undoes it.
enter_screen() {
    printf '\e[?1049h\e[?25l\e[?7l'
    stty -echo </dev/tty 2>/dev/null || true
}

leave() {
    if [[ -n $on_screen ]]; then
        printf '\e[?7h\e[?25h\e[?1049l'
        stty echo </dev/tty 2>/dev/null || true
    fi
    rm -rf -- "$errors" "$states"
}

# pause: waits until the next look is due; q ends the script. When the window changes its size, the
# same answers are drawn again.
pause() {
    local key until=$((SECONDS + interval))
    if [[ -z $on_screen ]]; then
        sleep "$interval"
        return
    fi
    while ((SECONDS < until)); do
        if [[ -n $resized ]]; then
            resized=
            draw
        fi
        key=
        if [[ -t 0 ]]; then
            IFS= read -rsn 1 -t 0.2 key || true
        else
            sleep 0.2
        fi
        case $key in
            q | Q) exit 0 ;;
            r | R) return ;;
            ?)
                scroll "$key"
                # No key works during a look, so it waits while the reader scrolls.
                ((until > SECONDS + 1)) || until=$((SECONDS + 2))
                ;;
        esac
    done
}

states=$(mktemp -d)
resized=
trap leave EXIT
# Ctrl-C is a normal way to leave, so it is no error.
trap 'exit 0' INT TERM HUP
trap 'resized=yes' WINCH
[[ -z $on_screen ]] || enter_screen

while true; do
    look
    draw
    if [[ -z $follow ]]; then
        [[ -z $problem ]] || exit 3
        break
    fi
    pause
    [[ -n $on_screen ]] || printf '\n'
done
