# The chart creates no Secret. Before it changes anything, it checks that the Secrets which nodes read exist, and that nodes
# accept them. It does not check image.pullSecrets, backup.secret, ingress.tlsSecret and serviceMonitor.tokenSecret.
# A random Secret would change whenever a tool renders the chart without asking the cluster, as Argo CD does.

image:
  repository: tidings
  tag: "" # The default is the chart's appVersion.
  digest: "" # Pins the image. Example: sha256:3f9a…
  pullPolicy: IfNotPresent
  pullSecrets: [] # Names of Secrets.

# The Secret that lets nodes join the cluster. Key: cluster-secret.
clusterSecret: tidings-cluster

# These three apply to all pods, including Jobs and backups.
podLabels: {}
serviceAccountName: "" # An existing service account. The default is that of the namespace.
# On OpenShift, which chooses the IDs itself, set each of them to null.
podSecurityContext: {runAsUser: 7400, runAsGroup: 7400, fsGroup: 7400}

access:
  # If this is false, everybody who can connect may do everything.
  enabled: true
  # A cluster that has had access control runs without it only if this is true.
  confirmOpening: false
  # Keys: rules, token-secret.
  secret: tidings-access
  # Whether the Secret also has the key 'passwords', as 'tidings passwd' writes it.
  passwords: false
  # Whether it also has the key 'applications', with the keys for Pusher and Mercure.
  applications: false

tls:
  # A Secret of type kubernetes.io/tls. With it, the Service offers only HTTPS, and MQTT and Redis pub/sub with TLS.
  secret: ""
  # Whether the authority in its key ca.crt identifies clients by their certificates.
  clientCertificates: false

# Brokers publish what this database commits.
postgres:
  # A Secret with the key 'url'.
  secret: ""
  # The topics to which it may publish. Example: [orders/#]
  topics: []

# The settings of the cluster: retention, topic-retention, unstored, presence-events, max-message, replicas,
# replace-after, edge-timeout and durability.
# Every upgrade applies them, without a restart. One that is left out gets its default. Example: {retention: "7d,500MiB", replicas: 5}
settings: {}
# An upgrade whose settings would delete messages, or lower replicas below 3, fails, and its Job prints a code.
# Set that here to accept this one change.
confirmDeletion: ""

shards:
  # Raising this splits the running cluster, which ends the common order of different topics. Lowering it changes nothing.
  count: 1
  # Leading levels that keep one order in these splits. Example: [users/+]
  together: []

# Other options of 'tidings serve' for all nodes, without their dashes. A change restarts the nodes, one at a time.
# Example: {origins: "https://app.example.com"}
# The default of cluster-name is NAMESPACE/RELEASE, and "" means no name. You cannot change it after 'tidings init'.
options: {}

# More variables, volumes and mounts, as in a pod's specification. Nodes and the chart's Jobs get them.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

brokers:
  replicas: 3
  # Options for brokers only.
  options: {}
  # 'required' never puts two brokers on one machine. 'preferred' does so if there are too few machines.
  spread: required
  # Kubernetes does not allow changing these after the installation. The default retention needs 19 GiB, and snapshots need more.
  storage:
    size: 25Gi
    className: "" # The default is the cluster's default class.
  # A node runs one event loop for each processor that it requests.
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  priorityClassName: ""

edges:
  # With the autoscaler, this is the minimum.
  replicas: 2
  autoscaling:
    enabled: true
    maxReplicas: 10
    cpuPercent: 70
  options: {}
  spread: preferred
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  priorityClassName: ""

backup:
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and the other variables for the store. Both kinds of backup use it.
  secret: ""
  # Replaces serviceAccountName for the backups, so that only they get the role that may write to the store.
  serviceAccountName: ""
  # A Deployment that copies what is new, about once a second.
  continuous:
    to: "" # s3://BUCKET/PATH
    # It removes what is older than this.
    keep: 7d
    resources:
      requests: {cpu: 100m, memory: 64Mi}
      limits: {memory: 1Gi}
  # Regular full backups, each below 'to' in a folder with its time. Nothing deletes them: give the bucket a lifecycle rule.
  schedule: "" # As for cron, in UTC. Example: "0 3 * * *"
  to: "" # s3://BUCKET/PATH

# Only nodes can reach the cluster port of nodes. This needs a network plug-in that enforces policies.
networkPolicy:
  enabled: true
  # Who can reach the other ports, as in the 'from' of a NetworkPolicy; by default everybody. Include your Ingress controller and Prometheus.
  from: []

# A node that stops asks its clients to reconnect elsewhere, spread over this time.
drainSeconds: 30

service:
  type: ClusterIP
  # In a cluster with IPv4 and IPv6, PreferDualStack lets clients use both.
  ipFamilyPolicy: SingleStack
  annotations: {}

ingress:
  # The public name. Without it, there is no Ingress.
  host: ""
  className: ""
  annotations: {}
  # A Secret of type kubernetes.io/tls for that name.
  tlsSecret: ""
  # Set this instead if something else encrypts, such as a load balancer with a certificate of its own.
  withoutTLS: false

serviceMonitor:
  enabled: false
  # A Secret whose key 'token' may see the status. Required with access control.
  tokenSecret: ""
  interval: 15s
  labels: {}

# The alert rules, for the Prometheus operator. They need the ServiceMonitor.
prometheusRule:
  enabled: false
  # Alerts to leave out. This one would fire whenever the autoscaler removes an edge.
  without: [TidingsNodesMissing]
  # The web address of the folder docs in your copy of the repository. With it, each alert links to its remedy.
  docsURL: ""
  labels: {}
