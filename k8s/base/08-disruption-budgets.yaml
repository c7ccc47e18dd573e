# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: fc800260
---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: proposers
  namespace: paxos
spec:
  minAvailable: 1
  selector:
    matchLabels:
      role: proposer
---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: acceptors
  namespace: paxos
spec:
  # Kubernetes rounds up, so this is a majority of any number of acceptors.
  minAvailable: "51%"
  selector:
    matchLabels:
      role: acceptor
---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: learners
  namespace: paxos
spec:
  minAvailable: 1
  selector:
    matchLabels:
      role: learner
---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: clients
  namespace: paxos
spec:
  minAvailable: 1
  selector:
    matchLabels:
      role: client
