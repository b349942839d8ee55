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
