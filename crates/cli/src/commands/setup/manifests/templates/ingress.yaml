# One address for all nodes: /client1/send is /send of client1, /monitor/client1/health is /health on
# its monitor port. The annotations are those of ingress-nginx (`minikube addons enable ingress`);
# another controller needs its own for the same.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: paxos-ingress
  namespace: paxos
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/rewrite-target: /$2
    # No limit here, because a stream of values (application/x-ndjson) may be of any length. The
    # nodes themselves refuse other bodies above limits.request_bytes.
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    # Each line of such a stream reaches the node at once, so a sender can wait for its answer. It
    # should: once answers come, nginx drops what the node is not yet ready to read. Keep at most
    # 64 KiB of lines unanswered, and pause for less than the controller's `client-body-timeout`
    # (60 s). Inside the cluster, at `client-services`, neither limit exists.
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    # Answers and events (/watch, /view-logs?follow=true) pass at once, and may pause for an hour.
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
spec:
  ingressClassName: nginx
  rules:
    - http:
        paths:
