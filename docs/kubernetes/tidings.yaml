# A Tidings cluster: three brokers with a volume each, edges that scale, and a Service for clients. Replace
# registry.example.com/tidings:0.2.0 with the name of your image, then run:
#
#     kubectl create namespace tidings
#     head -c 32 /dev/urandom | base64 | kubectl -n tidings create secret generic tidings --from-file=cluster-secret=/dev/stdin
#     kubectl -n tidings apply -f tidings.yaml
#     kubectl -n tidings scale deployment edge --replicas 5

# DNS names for the brokers: one for each, and one for all. Brokers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: broker
  labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
  ports:
    - {name: cluster, port: 7400, protocol: TCP}
    - {name: gossip, port: 7400, protocol: UDP}
    - {name: http, port: 8080, protocol: TCP}
---
# The Service for clients. It needs no session affinity: any edge handles any request. If you expose it outside the cluster, with an
# Ingress (HTTP) or a LoadBalancer (HTTP and MQTT), set timeouts longer than 15 s for HTTP and longer than the clients' keep-alive for MQTT.
apiVersion: v1
kind: Service
metadata:
  name: tidings
  labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
spec:
  selector: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: mqtt, port: 1883, targetPort: mqtt}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
  labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
spec:
  serviceName: broker
  replicas: 3
  # Start all brokers in parallel: none becomes ready until all three are up.
  podManagementPolicy: Parallel
  # A ready broker may not have caught up yet. This gives it time before the next one restarts.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      # Longer than --drain-window plus the 20 s that closing the log can take.
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        # Keeps brokers on different machines, so that one failure does not take two. Remove this to test on a single machine.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
      containers:
        - name: tidings
          image: registry.example.com/tidings:0.2.0
          env:
            - {name: TIDINGS_ROLE, value: broker}
            - {name: TIDINGS_NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: TIDINGS_CLUSTER, value: "0.0.0.0:7400"}
            - {name: TIDINGS_ADVERTISE, value: "$(POD_IP):7400"}
            - {name: TIDINGS_JOIN, value: "broker:7400"}
            - {name: TIDINGS_BOOTSTRAP_EXPECT, value: "3"}
            - {name: TIDINGS_CLUSTER_SECRET_FILE, value: /run/secrets/tidings/cluster-secret}
            - {name: TIDINGS_AUTH, value: none} # Everyone who can connect has access: see docs/operate/security.md.
            - {name: TIDINGS_MQTT, value: "off"}
          ports:
            - {name: http, containerPort: 8080}
            - {name: cluster, containerPort: 7400}
            - {name: gossip, containerPort: 7400, protocol: UDP}
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tidings}
            - {name: secret, mountPath: /run/secrets/tidings, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: tidings, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: edge
  labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
      containers:
        - name: tidings
          image: registry.example.com/tidings:0.2.0
          env:
            - {name: TIDINGS_ROLE, value: edge}
            - {name: TIDINGS_NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: TIDINGS_CLUSTER, value: "0.0.0.0:7400"}
            - {name: TIDINGS_ADVERTISE, value: "$(POD_IP):7400"}
            - {name: TIDINGS_JOIN, value: "broker:7400"}
            - {name: TIDINGS_CLUSTER_SECRET_FILE, value: /run/secrets/tidings/cluster-secret}
            - {name: TIDINGS_AUTH, value: none}
          ports:
            - {name: http, containerPort: 8080}
            - {name: mqtt, containerPort: 1883}
            - {name: cluster, containerPort: 7400}
            - {name: gossip, containerPort: 7400, protocol: UDP}
          # A stopping node accepts no new connections, but Kubernetes still sends some for a moment.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /run/secrets/tidings, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: tidings, defaultMode: 0440}
---
# When machines are drained, only one broker may be down at a time: two of three keep every shard available.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: broker}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: broker}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: edge}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: tidings, app.kubernetes.io/component: edge}
