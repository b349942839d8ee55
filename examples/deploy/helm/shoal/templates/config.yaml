apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
data:
  shoal.yml: |
{{ include "shoal.file" . | indent 4 }}
{{- if not .Values.token.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
type: Opaque
stringData:
  {{ .Values.token.key }}: {{ required "set token.value or token.existingSecret: the nodes need a common token" .Values.token.value | quote }}
{{- end }}
{{- if and (include "shoal.clusterSecret" .) (not .Values.clusterSecret.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "shoal.clusterSecret" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
type: Opaque
stringData:
  {{ .Values.clusterSecret.key }}: {{ required "set clusterSecret.value=$(openssl rand -hex 32), or clusterSecret.existingSecret. If the cluster runs without a secret, first read 'The first secret of a running cluster' in docs/cluster.md" .Values.clusterSecret.value | quote }}
{{- end }}
