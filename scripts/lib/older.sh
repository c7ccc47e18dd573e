# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Serves pods and containers that are not upgraded yet. Their paxosd has neither `status -o lines`
# nor `get --fields`, so these functions make the same lines from its JSON. Only released programs
# come here, and their JSON cannot change any more.

# The exit code of paxosd for an option that it does not know.
unknown_option=2

# status_of_older: sets `answer` to what `paxosd status -o lines` would print.
status_of_older() {
    anywhere status -o json || true
    answer=$(records_of "$answer")
}

records_of() {
    local rest=${1#*\"nodes\":\[} node name
    local -a names
    [[ $1 =~ \"quorum\":\{\"need\":([0-9]+),\"have\":([0-9]+),\"missing\":\[([^]]*)\] ]] || return 0
    printf 'quorum\t%s\t%s\n' "${BASH_REMATCH[@]:1:2}"
    IFS=, read -ra names <<<"${BASH_REMATCH[3]//\"/}"
    ((${#names[@]} == 0)) || printf 'missing\t%s\n' "${names[@]}"
    if [[ $1 =~ ^\{\"leader\":\{\"id\":[0-9]+,\"name\":\"([^\"]*)\"\} ]]; then
        printf 'leader\t%s\n' "${BASH_REMATCH[1]}"
    fi
    local value=':(true|false|[0-9]+|"(([^"\\]|\\.)+)")'
    while [[ $rest == '{"name":"'* ]]; do
        node=${rest%%'},{"name":"'*}
        printf node
        for name in name id role api monitor healthy state slot trimmed_slot delivered_index \
            in_flight reason; do
            if [[ $node =~ \"$name\"$value ]]; then
                printf '\t%s' "${BASH_REMATCH[2]:-${BASH_REMATCH[1]}}"
            else
                printf '\t-'
            fi
        done
        printf '\n'
        rest=${rest:${#node}+2}
    done
}

# fields_of_responses: reads responses as JSON, and prints index, value, learned_at and learner_id.
fields_of_responses() {
    local line response='^\{"learner_id":([0-9]+),"proposal_number":[0-9]+,"value":(.*),'
    response+='"learned_at":("[^"]*"),"received_at":"[^"]*","index":([0-9]+),'
    while IFS= read -r line; do
        [[ $line =~ $response ]] || continue
        printf '%s\t%s\t%s\t%s\n' "${BASH_REMATCH[4]}" "${BASH_REMATCH[@]:2:2}" "${BASH_REMATCH[1]}"
    done
}
