# Three nodes that find each other through a headless service:
#
#   kubectl create secret generic shoal --from-literal=token=$(openssl rand -hex 20) \
#       --from-literal=cluster-secret=$(openssl rand -hex 32)
#   kubectl apply -f shoal.yaml
#   kubectl exec shoal-0 -- /shoalctl users add NAME --rule 'allow both devices/%u/#'   # nobody can connect before
apiVersion: v1
kind: ConfigMap
metadata: {name: shoal, labels: {app: shoal}}
data:
  shoal.yml: |
    storage: disk
    data-dir: /data
    drain-timeout: 40s
    sources: {users: {type: builtin}}
    mqtt: {tcp: ':1883', ws: ':1882', sources: [users], http: ':8080', info: {token: '${INFO_TOKEN}'}}
    cluster:
      node-name: ${POD_NAME}
      bind-addr: 0.0.0.0
      advertise-addr: ${POD_IP}
      members: ['shoal-nodes:7946']
      raft-expect: 3
      secret: ${CLUSTER_SECRET}
---
apiVersion: v1
kind: Service
metadata: {name: shoal-nodes, labels: {app: shoal}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the nodes must find each other before they are ready
  selector: {app: shoal}
  ports:
    - {name: gossip, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: raft, port: 8946}
    - {name: grpc, port: 17946}
---
apiVersion: v1
kind: Service
metadata: {name: shoal, labels: {app: shoal}}
spec:
  selector: {app: shoal}
  ports:
    - {name: mqtt, port: 1883}
    - {name: ws, port: 1882}
---
# The dashboard, the HTTP API and the metrics stay internal if you make the service above a LoadBalancer.
apiVersion: v1
kind: Service
metadata: {name: shoal-info, labels: {app: shoal}}
spec:
  selector: {app: shoal}
  ports:
    - {name: info, port: 8080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shoal, labels: {app: shoal}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: shoal}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shoal, labels: {app: shoal}}
spec:
  serviceName: shoal-nodes
  replicas: 3
  podManagementPolicy: Parallel # no pod is ready before a majority runs
  minReadySeconds: 10
  # A roll stops no pod while another one is not ready. This needs the feature gate
  # MaxUnavailableStatefulSet; see "Kubernetes" in docs/cluster.md.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}
  selector: {matchLabels: {app: shoal}}
  template:
    metadata: {labels: {app: shoal}}
    spec:
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false # otherwise variables such as SHOAL_PORT would look like settings
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: shoal}}}}
      containers:
        - name: shoal
          image: shoal:0.11
          imagePullPolicy: IfNotPresent
          args: [-conf, /etc/shoal/shoal.yml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: INFO_TOKEN, valueFrom: {secretKeyRef: {name: shoal, key: token}}}
            - {name: CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: shoal, key: cluster-secret}}}
          ports:
            - {name: mqtt, containerPort: 1883}
            - {name: ws, containerPort: 1882}
            - {name: info, containerPort: 8080}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: raft, containerPort: 8946}
            - {name: grpc, containerPort: 17946}
          startupProbe: {httpGet: {path: /livez, port: info}, periodSeconds: 2, failureThreshold: 150}
          livenessProbe: {httpGet: {path: /livez, port: info}, periodSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: info}, periodSeconds: 2}
          lifecycle: {preStop: {sleep: {seconds: 3}}} # until the services send no new clients; SIGTERM then sends the others away
          resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 1Gi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/shoal, readOnly: true}
      volumes:
        - {name: config, configMap: {name: shoal}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
