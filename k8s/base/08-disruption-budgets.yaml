# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: 334908de
---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: proposers
  namespace: paxos
spec:
  # This is 0 if no pod could ever be spared, because the budget would then block every drain.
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
  # Kubernetes rounds up, so 51% is a majority of any number of acceptors.
  # This is 0 if no pod could ever be spared, because the budget would then block every drain.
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
  # This is 0 if no pod could ever be spared, because the budget would then block every drain.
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
  # This is 0 if no pod could ever be spared, because the budget would then block every drain.
  minAvailable: 1
  selector:
    matchLabels:
      role: client
