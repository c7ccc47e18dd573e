---
# The first {{role}}, at ports of the machine. Without tokens, anybody can call it there.
# The Service keeps its name if that node changes: two Services cannot have the same ports.
apiVersion: v1
kind: Service
metadata:
  name: {{role}}1-external
  namespace: paxos
  labels:
    role: {{role}}
spec:
  type: NodePort
  selector:
    app: {{name}}
    role: {{role}}
  ports:
    - name: api
      port: {{api_port}}
      targetPort: api
      nodePort: {{api_node_port}}
    - name: monitor
      port: 8000
      targetPort: monitor
      nodePort: {{monitor_node_port}}
