{{if proposer}}
# The proposers: one of them leads, and puts the commands in order. They keep nothing on disk.
{{if acceptor}}
# The acceptors: their votes decide, and their volumes are the memory of the cluster.
{{if learner}}
# The learners: each keeps all values in order on its volume, and serves reads.
{{if client}}
# The clients: they take the requests of callers. They keep nothing on disk.
{{end}}
# Only the first node has comments. The others differ in name, id and ports.

# Any {{role}} that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{role}}-services
  namespace: paxos
  labels:
    role: {{role}}
spec:
  selector:
    role: {{role}}
  ports:
    - name: api
      port: 80
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
