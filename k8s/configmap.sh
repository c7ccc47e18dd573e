#!/usr/bin/env bash
# Writes k8s/base/01-configmap.yaml from config/cluster.yaml, for `kubectl apply`. That is enough for
# a changed setting. ./deploy-paxos-k8s.sh also checks the file, and adds and removes nodes.
set -euo pipefail

if [ "$#" -gt 0 ]; then
    sed -n '2,3s/^# //p' "$0"
    printf 'Usage: k8s/configmap.sh\n'
    if [ "$1" = --help ] || [ "$1" = -h ]; then exit 0; else exit 2; fi
fi

cd "$(dirname "${BASH_SOURCE[0]}")/.."
iconv -f UTF-8 -t UTF-8 config/cluster.yaml >/dev/null || {
    echo 'configmap.sh: save config/cluster.yaml as UTF-8' >&2
    exit 1
}
new=$(mktemp)
trap 'rm -f "$new"' EXIT
{
    cat <<'YAML'
# config/cluster.yaml, as all nodes see it. Edit that file: `paxosd manifests` and k8s/configmap.sh
# overwrite this one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: paxos-config
  namespace: paxos
data:
  cluster.yaml: |
YAML
    sed -e $'1s/^\xef\xbb\xbf//' -e 's/^\(.\)/    \1/' config/cluster.yaml
    grep -q '^keys:' config/cluster.yaml || cat <<'YAML'

    # What fits the pods of the learners. A section `keys` in config/cluster.yaml replaces this one.
    keys:
      max_bytes: 603979776
YAML
} >"$new"
cat "$new" >k8s/base/01-configmap.yaml
