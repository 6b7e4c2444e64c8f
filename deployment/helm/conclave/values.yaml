# docs/deployment.md tells how to install it. What is not said here has the default of docs/configuration.md.

image:
  # Built by `docker build .`, and brought to a registry of yours.
  repository: conclave
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Part of each node's name in its certificate, conclave://CLUSTER/NODE. It stays for good.
clusterName: conclave

# How many nodes there are: 1, 3 or 5. A cluster of 3 goes on when one is gone.
nodes: 3
# Whether an upgrade may have fewer nodes than there are: after `conclave cluster remove` took the last ones out.
fewerNodes: false

certificates:
  # "secrets": for each node a Secret of its name, as deployment/make-keys makes its files.
  # "cert-manager": Certificates and Issuers, for a cluster that has cert-manager.
  from: secrets
  certManager:
    # How long certificates of nodes are valid. Pods take up new ones when they start: see docs/deployment.md.
    duration: 8760h
    renewBefore: 2160h
  # Host names under which clients reach the nodes from outside, beside the Services' own.
  hosts: []

seal:
  # "secret": the key in seal.key of the Secret that is named here, or beside the certificates if none is.
  # "shares": people open each node after each start, with `vault operator unseal`. Until then its pod is not ready.
  from: secret
  secret: ""

# Who may do what, in TOML: docs/access.md. Nodes take up changes within two minutes, without a restart.
grants: |
  "cn:operator" = [
      { action = ["get", "info", "put", "create-version", "activate", "delete"], secret = ["*"] },
      { action = ["audit", "operate"] },
  ]

# Other keys of docs/configuration.md, as "section.key": value.
settings: {}

# More for the nodes' container, in the format of a pod spec: a proxy, CA files, a volume for the audit archive.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Lets the Kubernetes auth method use the pods' own service account: mounts its token into the nodes' container and binds
# it to the ClusterRole system:auth-delegator.
kubernetesAuth:
  enabled: false

storage:
  # Enough for small clusters; 100,000 secrets and a full audit log need 12Gi. Kubernetes does not let an upgrade change it.
  size: 10Gi
  # Default: the cluster's. It has to sync fast.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

# Keeps nodes of the cluster on different machines. False: only if possible.
spread: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

service:
  type: ClusterIP
  # "Local", for a type that is reached from outside: nodes see clients' own addresses, for the audit and for limits by source.
  externalTrafficPolicy: ""
  annotations: {}

# A Service that leads to the node that leads. Every node serves everything; at the leader writes take one way less.
# A second container in each pod keeps its label up to date, and may change labels and status of these pods alone.
leaderService:
  enabled: true

metrics:
  # For Prometheus' operator.
  serviceMonitor:
    enabled: false
    labels: {}
    interval: 15s
