# What the three pods have in common.
apiVersion: v1
kind: Namespace
metadata:
  name: paxos-three
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
---
# Your programs call this one.
apiVersion: v1
kind: Service
metadata:
  name: paxos
spec:
  selector:
    role: machine
  ports:
    - {name: client, port: 6001}
    - {name: learner, port: 5001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: machines
spec:
  # Kubernetes rounds up, so this is a majority of any number of machines.
  minAvailable: "51%"
  selector:
    matchLabels:
      role: machine
---
# The pods reach all ports of each other. Others reach clients, learners and the monitor ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: machines
spec:
  podSelector:
    matchLabels:
      role: machine
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              role: machine
    - ports: [{port: 5001}, {port: 6001}, {port: 8001}, {port: 8002}, {port: 8003}, {port: 8004}]
