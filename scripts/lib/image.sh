# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Builds the image in this machine's Docker, brings it to the cluster, and runs the paxosd in it.

# What .dockerignore lets into a build. Cargo.lock stands for vendor/ and for the other crates.
sources=(Dockerfile Cargo.{toml,lock} LICENSE src scripts/{notices.py,optimize.sh,strip.sh}
    dist/{paxosd,THIRD-PARTY-NOTICES}
    crates/{core,client,config,storage,etcd,http,survey,kubernetes,node,api,cli}/{Cargo.toml,src})
# The memory that docs/operate/kubernetes.md states for the build.
build_gib=4
is_built=
needs_delivery=

# examine_image IMAGE_ID SOURCE_ID: all nodes run this image; both are empty if there is none. Sets
# `image_id` as far as it is known without a build. Other sources must not replace a version in a
# registry unasked.
examine_image() {
    running_image=$1 running_source=$2
    if recalls_image && [[ -z ${given[tag]-} && $tag != latest ]] && ! runs_these_sources; then
        fail 4 name_a_tag "$reference"
    fi
    runs_these_sources || find_image || image_id=unbuilt
}

print_image_id() { printf '%s' "$image_id"; }

print_source_id() { printf '%s' "$source_id"; }

# find_sources TEST...: applies these tests of `find` to the sources that exist.
find_sources() (
    cd -- "$root" || exit
    find -L "${sources[@]}" -type f "$@" 2>/dev/null || true
)

# name_sources: sets `source_id`, which changes with everything that makes another image.
name_sources() {
    source_id=$({
        printf '%s\n' "$reference" "${DOCKER_DEFAULT_PLATFORM:-}"
        find_sources -exec cksum {} +
    } | sort | cksum | tr ' ' -)${optimize:+-optimized}
}

# is_current SOURCE_ID: an image of these sources will do. An optimised one always does.
is_current() { [[ -z $rebuild && ($1 == "$source_id" || $1 == "$source_id-optimized") ]]; }

# find_image: this Docker has an image of the sources. Sets `image_id` to that.
find_image() {
    local found
    [[ -z $is_built ]] || return 0
    found=$(docker image inspect --format '{{index .Config.Labels "paxosd.source"}}' "$reference" \
        2>/dev/null) && is_current "$found" || return 1
    source_id=$found
    image_id=$(docker image inspect --format '{{.Id}}' "$reference")
}

# build_image: unless this Docker has it already. Sets `image_id`.
build_image() {
    local memory
    ! find_image || return 0
    memory=$(docker info --format '{{.MemTotal}}')
    if [[ $memory =~ ^[0-9]+$ ]] && ((memory < build_gib << 30)); then
        warn little_memory "$((memory >> 20))" "$build_gib"
    fi
    say building_image "$reference"
    docker build -t "$reference" --label "paxosd.source=$source_id" \
        ${optimize:+--build-arg OPTIMIZE=yes} "$root"
    image_id=$(docker image inspect --format '{{.Id}}' "$reference")
    is_built=yes
}

# check_architecture: an image for another CPU type would fail only in the pods.
check_architecture() {
    local theirs ours
    theirs=$(kubectl get nodes --request-timeout=10s 2>/dev/null \
        -o 'jsonpath={range .items[*]}{.status.nodeInfo.architecture}{"\n"}{end}' | sort -u | xargs) ||
        theirs=
    IFS=/ read -r _ ours _ <<<"${DOCKER_DEFAULT_PLATFORM:-}"
    ours=${ours:-$(docker version --format '{{.Server.Arch}}')}
    [[ -n $theirs && $theirs != "$ours" ]] || return 0
    [[ " $theirs " == *" $ours "* ]] || fail 1 other_architecture "$ours" "$theirs" "${theirs%% *}"
    warn mixed_architectures "$theirs" "$ours"
}

# has_docker_inside: Minikube runs its pods with Docker.
has_docker_inside() {
    [[ $(kubectl get nodes --request-timeout=10s 2>/dev/null \
        -o 'jsonpath={.items[0].status.nodeInfo.containerRuntimeVersion}') == docker://* ]]
}

load_into_minikube() {
    local variables
    say loading_image
    # With Docker, `minikube image load` cannot replace an image that pods use. `docker-env` refuses
    # if Minikube has several nodes.
    if has_docker_inside && variables=$(minikube docker-env --shell bash 2>/dev/null); then
        docker save "$reference" | (eval "$variables" && docker load)
    else
        minikube image load "$reference"
    fi
}

# runs_these_sources: all nodes that exist run one image of them. Sets `image_id` to that.
runs_these_sources() { is_current "$running_source" && image_id=$running_image source_id=$running_source; }

# prepare_image: builds the image, unless the nodes run it already. The cluster does not change.
prepare_image() {
    if runs_these_sources; then
        say image_is_current "$reference"
    else
        build_image
        needs_delivery=yes
    fi
}

# deliver_image: afterwards, the machines of the cluster can start the image.
deliver_image() {
    [[ -n $needs_delivery ]] || return 0
    # From here on, the tag may name another image than the nodes run.
    kubectl annotate -n "$namespace" deployments -l role paxosd-source- >/dev/null
    if [[ -n $registry ]]; then
        say pushing "$reference"
        docker push "$reference"
    elif on_minikube && has minikube; then
        load_into_minikube
    fi
}

# find_program: sets `bin` to a paxosd that is as new as the sources, or else builds the image.
find_program() {
    if find_binary && "$bin" deploy-steps --help >/dev/null 2>&1; then
        [[ $bin == /* ]] || bin=$PWD/$bin
        [[ -n $(find_sources -path '*src/*' -newer "$bin") ]] || return 0
    fi
    bin=
    build_image
}

# program VERB ARG...: runs that paxosd in the directory `work`. A container gets a copy, because a
# remote or rootless Docker could not mount it.
program() (
    local container
    cd -- "$work" || exit
    [[ -z $bin ]] || exec env -i "${pod_variables[@]}" "$bin" "$@"
    container=$(docker create --user 0 --network none --workdir /files \
        "${pod_variables[@]/#/--env=}" "$reference" "$@") || exit
    # shellcheck disable=SC2064 # The variable is gone by then.
    trap "docker rm --force $container >/dev/null" EXIT
    docker cp . "$container:/files" >/dev/null && docker start --attach "$container" &&
        docker cp "$container:/files/." . >/dev/null
)

# run_planner OPTION...: runs `paxosd deploy-steps`, which needs only its standard input and output.
run_planner() {
    [[ -z $bin ]] || exec "$bin" deploy-steps "$@"
    exec docker run --rm --interactive --network none --no-healthcheck "$reference" deploy-steps "$@"
}
