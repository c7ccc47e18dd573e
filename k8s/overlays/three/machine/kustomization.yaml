# One machine without its number. ../machine1 to ../machine3 add it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - machine.yaml
