# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: 6c61b1ff
---
# The first client, at ports of the machine. Without tokens, anybody can call it there.
# The Service keeps its name if that node changes: two Services cannot have the same ports.
apiVersion: v1
kind: Service
metadata:
  name: client1-external
  namespace: paxos
  labels:
    role: client
spec:
  type: NodePort
  selector:
    app: client1
    role: client
  ports:
    - name: api
      port: 6001
      targetPort: api
      nodePort: 30601
    - name: monitor
      port: 8000
      targetPort: monitor
      nodePort: 30801
---
# The first proposer, at ports of the machine. Without tokens, anybody can call it there.
# The Service keeps its name if that node changes: two Services cannot have the same ports.
apiVersion: v1
kind: Service
metadata:
  name: proposer1-external
  namespace: paxos
  labels:
    role: proposer
spec:
  type: NodePort
  selector:
    app: proposer1
    role: proposer
  ports:
    - name: api
      port: 3001
      targetPort: api
      nodePort: 30301
    - name: monitor
      port: 8000
      targetPort: monitor
      nodePort: 30811
---
# The first learner, at ports of the machine. Without tokens, anybody can call it there.
# The Service keeps its name if that node changes: two Services cannot have the same ports.
apiVersion: v1
kind: Service
metadata:
  name: learner1-external
  namespace: paxos
  labels:
    role: learner
spec:
  type: NodePort
  selector:
    app: learner1
    role: learner
  ports:
    - name: api
      port: 5001
      targetPort: api
      nodePort: 30501
    - name: monitor
      port: 8000
      targetPort: monitor
      nodePort: 30821
