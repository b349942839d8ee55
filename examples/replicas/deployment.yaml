# The service of main.go in Kubernetes 1.30 or later. Build an image with it, and create the secret first.
# docs/access.md has the format of users.yml.
#
#   kubectl create secret generic readings --from-literal=redis-url=redis://redis:6379 \
#     --from-literal=cluster-secret="$(openssl rand -hex 32)" --from-file=users.yml
apiVersion: apps/v1
kind: Deployment
metadata: {name: readings, labels: {app: readings}}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector: {matchLabels: {app: readings}}
  template:
    metadata: {labels: {app: readings}}
    spec:
      terminationGracePeriodSeconds: 45
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints: # so that the loss of one machine leaves a majority
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: readings}}}
      containers:
        - name: readings
          image: readings:latest
          imagePullPolicy: IfNotPresent
          args: [-mqtt, ":1883", -http, ":8080", -users, /etc/readings/users.yml]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: CLUSTER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}} # keeps other namespaces out of its Redis
            - {name: REDIS_URL, valueFrom: {secretKeyRef: {name: readings, key: redis-url}}}
            - {name: CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: readings, key: cluster-secret}}}
          ports:
            - {name: mqtt, containerPort: 1883}
            - {name: http, containerPort: 8080}
            - {name: raft, containerPort: 8946}
            - {name: grpc, containerPort: 17946}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2}
          lifecycle: {preStop: {sleep: {seconds: 3}}} # until the Service sends no new clients
          resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 1Gi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: users, mountPath: /etc/readings, readOnly: true}]
      volumes:
        - {name: users, secret: {secretName: readings, items: [{key: users.yml, path: users.yml}]}}
---
apiVersion: v1
kind: Service
metadata: {name: readings}
spec:
  selector: {app: readings}
  ports:
    - {name: mqtt, port: 1883, targetPort: mqtt}
