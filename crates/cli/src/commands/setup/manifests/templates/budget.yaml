---
# What a drained machine may not take away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{role}}s
  namespace: paxos
spec:
{{if acceptor}}
  # Kubernetes rounds up, so 51% is a majority of any number of acceptors.
{{end}}
  # This is 0 if no pod could ever be spared, because the budget would then block every drain.
  minAvailable: {{available_min}}
  selector:
    matchLabels:
      role: {{role}}
