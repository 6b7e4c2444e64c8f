apiVersion: v2
name: conclave
description: A highly available, Raft-replicated secrets cluster
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.27.0-0"
