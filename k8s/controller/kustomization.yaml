# Adds the controller, which follows each edit of the ConfigMap, to any overlay:
#   components: [../../controller]
# Only `kubectl apply -k` and GitOps tools need this. deploy-paxos-k8s.sh adds it by itself.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - controller.yaml
