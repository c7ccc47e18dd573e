apiVersion: v2
name: paxosd
description: A Multi-Paxos consensus service with the API of etcd
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
