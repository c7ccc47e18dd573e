---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{role}}s
  namespace: paxos
spec:
{{if acceptor}}
  # Kubernetes rounds up, so this is a majority of any number of acceptors.
  minAvailable: "51%"
{{if proposer learner client}}
  minAvailable: 1
{{end}}
  selector:
    matchLabels:
      role: {{role}}
