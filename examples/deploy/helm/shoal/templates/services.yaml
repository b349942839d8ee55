apiVersion: v1
kind: Service
metadata:
  name: {{ include "shoal.name" . }}-nodes
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the nodes must find each other before they are ready
  selector:
    {{- include "shoal.labels" . | nindent 4 }}
  ports:
    - {name: gossip, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: raft, port: 8946}
    - {name: grpc, port: 17946}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
  annotations:
    {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  {{- if eq .Values.service.type "LoadBalancer" }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if ne .Values.service.type "ClusterIP" }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "shoal.labels" . | nindent 4 }}
  ports:
    - {name: mqtt, port: {{ .Values.service.mqtt }}, targetPort: mqtt}
    - {name: ws, port: {{ .Values.service.ws }}, targetPort: ws}
    {{- range $i, $port := .Values.service.extraPorts }}
    {{- if not (and $port.name $port.port) }}
    {{- fail (printf "service.extraPorts[%d] needs a name and a port, as in {name: mqtts, port: 8883}" $i) }}
    {{- end }}
    - {{ toJson $port }}
    {{- end }}
{{- if ne .Values.service.type "ClusterIP" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "shoal.name" . }}-info
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "shoal.labels" . | nindent 4 }}
  ports:
{{- end }}
    - {name: info, port: {{ .Values.service.info }}, targetPort: info}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "shoal.labels" . | nindent 6 }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "shoal.labels" . | nindent 6 }}
  endpoints:
    - port: info
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: {name: {{ include "shoal.secret" . }}, key: {{ .Values.token.key }}}
{{- end }}
