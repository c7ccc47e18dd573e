# shellcheck shell=bash
# A caller that writes through a Service while the test changes the cluster. The test defines `call`.

# The longest time without a confirmed write. It allows for a slow computer.
pause_s_max=20

# address_of SERVICE OPTION...
address_of() { kubectl get service "$@" -o 'jsonpath={.spec.clusterIP}'; }

# write: puts new keys until the file `enough` exists. Notes each confirmed one with its time.
write() {
    # An earlier writer has used lower numbers.
    local number=$((began * 10))
    until [[ -e enough ]]; do
        number=$((number + 1))
        if call "$service" "/keys/load/$number" --max-time 5 -X PUT -d "$number" >/dev/null 2>>failed; then
            printf '%s %s\n' "$number" "$SECONDS" >>confirmed
        fi
        sleep 0.1
    done
    printf '%s\n' "$SECONDS" >enough
}

# start_writer ADDRESS
start_writer() {
    rm -f enough confirmed failed
    service=$1 began=$SECONDS
    write &
    writer=$!
}

stop_writer() {
    local pause_s
    touch enough
    wait "$writer"
    writer=
    pause_s=$(awk -v last="$began" '$NF - last > max { max = $NF - last } { last = $NF }
        END { print max + 0 }' confirmed enough)
    say "$(wc -l <confirmed) writes are confirmed, $(wc -l <failed) failed; the longest pause was $pause_s s"
    sort failed | uniq -c
    ((pause_s <= pause_s_max)) || fail 'the cluster has stopped serving'
}

# has_all_writes ADDRESS PATH: the learner there has each confirmed write.
has_all_writes() {
    local page after='' lost
    : >stored
    while true; do
        page=$(call "$1" "$2?prefix=load/${after:+&after=$after}") || return
        after=$(jq -r '.keys[-1].key // empty' <<<"$page")
        [[ -n $after ]] || break
        jq -r '.keys[] | "\(.key) \(.value)"' <<<"$page" >>stored
    done
    lost=$(awk '{ print "load/" $1, $1 }' confirmed | sort | comm -23 - <(sort stored))
    printf 'lost: %s\n' "${lost:-nothing}"
}
