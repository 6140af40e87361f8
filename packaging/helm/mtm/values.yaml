# docs/kubernetes.md explains these values, with examples.

# The image that "make image" builds, with its tag. It is required.
image: ""
imagePullSecrets: []

# The number of nodes, from 2 to 16. Two nodes get a referee, a third vote that stores no data.
nodes: 3

# These three values take effect only when the cluster is created. A restored cluster has the route of its backup.
route: local       # local: every node runs its own clients' sessions. leader: one elected node runs all sessions.
database: postgres # the main database; all other databases are replicated too
initdbArgs: ""     # options of initdb, such as --data-checksums

# A Secret of yours whose key "password" is the password of the superuser postgres. By default, the chart makes a random password.
passwordSecret: ""

# PostgreSQL's settings on all nodes, such as "shared_buffers: 2GB".
settings: {}

# Further environment variables of the nodes, such as "MTM_LOG_FORMAT: json".
env: {}

# Each node's volume. Kubernetes does not let you change these two values in a running release. The journal keeps up to a quarter of the size.
storage:
  size: 10Gi
  className: "" # by default, the default storage class

# The resources of each node's container, which runs both PostgreSQL and mtmd.
resources:
  requests: {cpu: 250m, memory: 512Mi}

# required: no two nodes run on one machine, as production needs. preferred: nodes share a machine if there are too few machines.
antiAffinity: preferred
topologyKey: kubernetes.io/hostname # what counts as one machine; topology.kubernetes.io/zone spreads the nodes over zones
nodeSelector: {}
tolerations: []

# The certificates with which the nodes, the referee and mtmctl authenticate each other.
certificates:
  source: chart  # who makes them: chart, cert-manager, or secret (you)
  secretName: "" # with the source secret: a Secret with the files that "mtmctl cert" writes
  issuerRef: {}  # with the source cert-manager: your issuer, as in {name: mtm}. By default, the chart adds an authority of its own.

# Backups with pgBackRest.
backup:
  nodes: []      # the nodes that archive their WAL and take base backups, such as [1, 2]
  every: 24h     # how often each of those nodes takes a full backup
  claimName: ""  # a PersistentVolumeClaim for pgBackRest's repository, with the access mode ReadWriteMany
  secretName: "" # or a Secret with variables such as PGBACKREST_REPO1_TYPE, for a repository in an object store

# Creates the cluster from a backup, if the volumes of all nodes are empty.
restore:
  from: "" # the stanza in the repository that "backup" names
  time: "" # the point in time, as in "YYYY-MM-DD 14:29:00+00". By default, the end of the archived WAL.
  options: "" # of mtmctl finish-restore, such as --accept-missing-commits

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  rules: false
  labels: {} # the labels by which your Prometheus selects such objects

# Further volumes of the nodes, such as one with scripts at /docker-entrypoint-initdb.d.
extraVolumes: []
extraVolumeMounts: []

# The chart refuses an upgrade that would stop a node which the majority needs. With true, the upgrade goes ahead.
allowOutage: false

# The DNS domain of the Kubernetes cluster: labels of letters, digits, hyphens and underscores, joined by dots.
clusterDomain: cluster.local
