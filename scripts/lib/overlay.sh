# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Renders an overlay, and finds out what it says about the whole cluster.

# find_overlay NAME [KEY]: sets `kustomization` to its directory. A name with a slash is a directory.
find_overlay() {
    kustomization=$here/k8s/overlays/$1
    [[ $1 != */* ]] || kustomization=$1
    [[ -f $kustomization/kustomization.yaml ]] || fail 1 "${2:-no_overlay}" "$kustomization"
}

# render_overlay: sets `rendered` to its manifests, and `namespace` to that of its nodes.
render_overlay() {
    local found
    rendered=$(kubectl kustomize "$kustomization") || fail 1 not_rendered "$kustomization"
    found=$(node_namespaces <<<"$rendered"$'\n---' | sort -u)
    [[ -n $found ]] || fail 1 image_not_found "$kustomization"
    [[ $found != *$'\n'* && $found != - ]] || fail 1 not_one_namespace "$kustomization"
    [[ ${PAXOS_NAMESPACE:-$found} == "$found" ]] ||
        fail 1 other_namespace "$kustomization" "$found" "$PAXOS_NAMESPACE"
    namespace=$found
}

# node_namespaces: the namespace of each Deployment with our image on standard input, or a dash.
node_namespaces() {
    awk '/^[^ #]/ { at = $1 }
        /^kind: Deployment$/ { is_deployment = 1 }
        /^ *(- )?image: .*paxos-node/ { is_node = 1 }
        at == "metadata:" && /^  namespace: / { namespace = $2; gsub(/"/, "", namespace) }
        /^---$/ {
            if (is_deployment && is_node) print (namespace == "" ? "-" : namespace)
            is_deployment = is_node = namespace = ""
        }'
}

# is_open: the rendered manifests publish a port outside of Kubernetes, and ask for no token or
# certificate.
is_open() {
    local is_set="[\"']?[^\"' #,}]"
    grep -qE '^(kind: Ingress|  type: (NodePort|LoadBalancer))$' <<<"$rendered" || return 1
    ! grep -qE "^[^#]*(tokens_file|client_ca_file): *$is_set" <<<"$rendered" || return 1
    ! grep -A 1 -E 'name: PAXOSD__(API__TOKENS_FILE|TLS__CLIENT_CA_FILE)$' <<<"$rendered" |
        grep -E "^ *value: $is_set" >/dev/null
}
