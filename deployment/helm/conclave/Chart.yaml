apiVersion: v2
name: conclave
description: A highly available, Raft-replicated secrets cluster
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.27.0-0"
