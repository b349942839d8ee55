# The defaults of the chart of release 0.7.
replicaCount: 3
image: {repository: shoal, tag: "", pullPolicy: IfNotPresent}
config: {}
token: {value: "", existingSecret: "", key: token}
clusterSecret: {value: "", existingSecret: "", key: cluster-secret}
tls: {existingSecret: "", clientCA: false}
service: {type: ClusterIP, annotations: {}, mqtt: 1883, ws: 1882, info: 8080}
persistence: {enabled: true, size: 5Gi, storageClass: ""}
resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 1Gi}}
affinity: {}
podDisruptionBudget: {maxUnavailable: 1}
serviceMonitor: {enabled: false, interval: 30s, labels: {}}
