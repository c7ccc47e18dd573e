# The node key, with which the nodes and the commands in their pods authenticate.
#
# Kubernetes writes a token into such a Secret once. So the key needs no script, and no later
# `kubectl apply` changes it. The account has no permissions, and no pod runs as it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: paxos-node-key
  namespace: paxos
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: paxos-node-key
  namespace: paxos
  labels:
    # Makes the Kubernetes API refuse the token, which the nodes send to each other.
    kubernetes.io/legacy-token-invalid-since: "2000-01-01"
  annotations:
    kubernetes.io/service-account.name: paxos-node-key
type: kubernetes.io/service-account-token
