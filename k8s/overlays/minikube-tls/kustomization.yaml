# As minikube, with TLS and tokens. First make the Secrets, as docs/operate/kubernetes.md says.
#   kubectl apply -k k8s/overlays/minikube-tls
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../minikube
components:
  - ../../tls
