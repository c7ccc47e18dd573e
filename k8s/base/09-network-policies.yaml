# Who may speak to whom, where the network plugin enforces it (Calico and Cilium do; plain Minikube
# does not: `minikube start --cni=calico`). What nodes send is not restricted: they speak to one
# another and to the DNS, whose address differs from cluster to cluster.

# Nobody reaches a pod of this namespace but by a policy below.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos-nobody
  namespace: paxos
spec:
  podSelector: {}
  policyTypes: [Ingress]
---
# The nodes reach one another: the protocol on the api port, `paxosd status` on the monitor. The
# controller asks them for their state.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos-peers
  namespace: paxos
spec:
  podSelector:
    matchExpressions:
      - key: role
        operator: In
        values: [proposer, acceptor, learner, client]
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - key: role
                operator: In
                values: [proposer, acceptor, learner, client]
        - podSelector:
            matchLabels:
              app: paxos-controller
      ports:
        - port: api
        - port: monitor
---
# Callers write and read at clients, proposers and learners, from wherever they are.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos-callers
  namespace: paxos
spec:
  podSelector:
    matchExpressions:
      - key: role
        operator: In
        values: [client, proposer, learner]
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: api
---
# The monitor port takes no write; it shows state, but no stored values.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos-monitoring
  namespace: paxos
spec:
  podSelector:
    matchExpressions:
      - key: role
        operator: In
        values: [proposer, acceptor, learner, client]
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: monitor
---
# The api of acceptors, beside the peers, for the paths of 06-ingress.yaml alone.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos-ingress-controller
  namespace: paxos
spec:
  podSelector:
    matchLabels:
      role: acceptor
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: ingress-nginx
      ports:
        - port: api
