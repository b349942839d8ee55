# The configuration is a Secret, because it may have passwords.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "shoal.name" . }}-config
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
type: Opaque
stringData:
  shoal.yml: |
{{ include "shoal.file" . | indent 4 }}
{{- with .Values.files }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "shoal.name" $ }}-files
  labels:
    {{- include "shoal.labels" $ | nindent 4 }}
type: Opaque
data:
  {{- range $name, $text := . }}
  {{- if not (regexMatch "^[-._a-zA-Z0-9]+$" $name) }}
  {{- fail (printf "files.%s: the name of a file may have only letters, digits, '-', '_' and '.'" $name) }}
  {{- end }}
  {{- if not (kindIs "string" $text) }}
  {{- fail (printf "files.%s is not a text. With --set-file, write a dot in the name as \\. and quote the argument; in a file of values, begin the text with |" $name) }}
  {{- end }}
  {{ quote $name }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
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
