#!/usr/bin/env bash
# Lints and renders the Helm chart. Checks its objects against the schemas of Kubernetes, and its
# configuration with paxosd. Then chart_upgrades.py upgrades it against an imitation of Kubernetes.
# tests/kubernetes/helm.sh tests what needs a cluster.
#
#   tests/manifests/chart.sh     PAXOSD_BIN: the paxosd to test; default the release build
#                                HELM: another Helm than that of tests/kubernetes/tools.sh
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
paxosd=${PAXOSD_BIN:-target/release/paxosd}
helm=${HELM:-$(tests/kubernetes/tools.sh)/bin/helm}
python=$(tests/manifests/tools.sh)/venv/bin/python
rendered=$(mktemp -d)
trap 'rm -rf -- "$rendered"' EXIT

die() {
    printf 'tests/manifests/chart.sh: %s\n' "$1" >&2
    exit 1
}

render() { "$helm" template "${release:-paxos}" k8s/chart --kube-version 1.29.0 "$@"; }

# accepts SETTING OPTION...: these options give a valid configuration with this setting.
accepts() {
    local output
    "$helm" lint --strict --quiet k8s/chart --kube-version 1.29.0 "${@:2}"
    # validate.py tells objects apart by their names.
    cases=$((cases + 1))
    release=case$cases render "${@:2}" >>"$rendered/chart.yaml"
    render "${@:2}" -s templates/config.yaml | sed '1,/cluster.yaml/d' >"$rendered/cluster.yaml"
    output=$("$paxosd" check "$rendered/cluster.yaml" 2>&1) || die "$output"
    grep -qF -- "$1" "$rendered/cluster.yaml" || die "${*:2} does not set $1"
}

# refuses VALUES WORDS: the error has these words.
refuses() {
    local output
    ! output=$(render --set "$1" 2>&1) || die "$1 is accepted"
    [[ $output == *"$2"* ]] || die "$1 is refused for another reason: $output"
}

pod_template() { render "$@" -s templates/machines.yaml | sed -n '/^  template:/,/^  volumeClaim/p'; }

read -r _ version _ < <("$paxosd" --version)
grep -qxF "appVersion: $version" k8s/chart/Chart.yaml || die "Chart.yaml is not for $version"

cases=0
accepts 'name: paxos'
! grep admin_calls "$rendered/cluster.yaml" || die 'any caller could remove machines'
[[ $(render) == "$(render)" ]] || die 'rendering the chart again would change a Secret'
[[ $(pod_template) == *generated.key*-node-key* ]] || die 'the machines have no node key'
accepts 'admin_calls: false' --set machines=1,config.api.admin_calls=false,monitoring.enabled=true
accepts node_key_file --set machines=1,tokensSecret=tokens,config=null
accepts node_key_file --set machines=1,tokensSecret=both,tlsSecret=both,config.tls.mode=optional
accepts 'max_bytes: 2147483648' --values tests/manifests/chart-values.yaml \
    --set-file monitoring.alerts=k8s/monitoring/alerts.yaml,monitoring.dashboard=k8s/monitoring/dashboard.json
accepts 'name: store' --set fullnameOverride=store,restore.from=/backup/file,restore.claim=backups
"$python" tests/manifests/validate.py "$rendered/chart.yaml"

[[ $(pod_template) == "$(pod_template --set machines=5)" ]] || die 'growing would restart the pods'

[[ $(render --set podSecurityContext.runAsUser=1000650000) == *'"runAsUser":1000650000'* ]] ||
    die 'the user cannot change'
[[ $(render --values tests/manifests/chart-values.yaml --set platformAssignsUser=true) != *65532* ]] ||
    die 'a pod names its user'

# As a dependency, it leaves the name of the release to its parent.
mkdir -p "$rendered/shop/charts"
cp -r k8s/chart "$rendered/shop/charts/paxosd"
printf '%s\n' 'apiVersion: v2' 'name: shop' 'version: 1.0.0' \
    'dependencies: [{name: paxosd, version: "*", condition: paxosd.enabled}]' >"$rendered/shop/Chart.yaml"
objects=$("$helm" template parent "$rendered/shop" --kube-version 1.29.0 \
    --set paxosd.enabled=true,paxosd.fullnameOverride=store)
[[ $objects == *'name: store-1'* && $objects != *parent* ]] || die 'a dependency has the name of its parent'

# Only a chart on its own checks the image before the installation.
[[ $(render -s templates/preflight.yaml) == *'hook: pre-install,'* ]] || die 'no hook checks an installation'
[[ $objects != *pre-install* ]] || die 'a dependency checks its image before its parent is installed'

# values.yaml shows the true defaults of the values that it leaves unset, and they have no other effect.
sed -E 's/^( *)# ([a-z][A-Za-z]*: [^ ]+)$/\1\2/; s/^image: \{\}$/image:/' k8s/chart/values.yaml >"$rendered/defaults.yaml"
grep -qx 'machines: 3' "$rendered/defaults.yaml" || die 'values.yaml does not show the unset values'
# One annotation records which values the user has given, so that line must differ.
[[ $(render | grep -v paxosd-given-values) == "$(render --values "$rendered/defaults.yaml" | grep -v paxosd-given-values)" ]] ||
    die 'values.yaml shows a wrong default'

while read -r setting default _; do
    grep -qE "\"${setting%:}\" \"?$default\"?\)" k8s/chart/templates/_fixed.tpl ||
        die "_fixed.tpl lacks the fixed setting $setting $default"
done < <(grep '^  [a-z].*(fixed)' config/cluster.yaml)

refuses machines=0 machines
refuses resources.limits.memory=4GB memory
refuses resources.limits.memory=4608m memory
refuses config.listen_address=127.0.0.1 listen_address
refuses resources.limit.memory=4Gi limit
refuses restore.from=s3://backups/paxos archiver.envSecret
refuses machines=10 machines
refuses machines=three integer
refuses replicas=5 replicas
refuses spread=always preferred
refuses volume.size=6GB size
refuses config.data_dir=/data 'remove config.data_dir'
refuses archiver.enabled=true 'set archiver.envSecret'
refuses monitoring.enabled=true,tokensSecret=tokens 'set monitoring.tokenSecret'
refuses monitoring.alerts=alerts.yaml --set-file
refuses monitoring.dashboard=dashboard.json --set-file
release=my.store refuses machines=3 'the release name'

released=
if git cat-file -e '0ac8c190^{commit}' 2>/dev/null; then
    git archive 0ac8c190 k8s/chart | tar -x -C "$rendered"
    released=$rendered/k8s/chart
else
    printf 'LEFT OUT: the upgrades from the chart of 0.5.0, because this clone has no history\n' >&2
fi
HELM=$helm RELEASED_CHART=$released DEFAULT_VALUES=$rendered/defaults.yaml \
    "$python" -B tests/manifests/chart_upgrades.py
printf 'the chart is valid, and refuses wrong values and harmful upgrades\n'
