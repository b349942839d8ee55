{{- define "shoal.name" -}}{{ .Release.Name | trunc 40 | trimSuffix "-" }}{{- end }}
{{- define "shoal.labels" -}}
app.kubernetes.io/name: shoal
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
{{- define "shoal.secret" -}}{{ .Values.token.existingSecret | default (include "shoal.name" .) }}{{- end }}
{{- /* The name of the Secret with the secret of the cluster; empty with certificates. */}}
{{- define "shoal.clusterSecret" -}}
{{- if not (dig "cluster" "tls" "" .Values.config) -}}
{{ .Values.clusterSecret.existingSecret | default (print (include "shoal.name" .) "-cluster") }}
{{- end }}
{{- end }}
{{- /* Empty unless the nodes keep their sessions in Redis. */}}
{{- define "shoal.usesRedis" -}}
{{- $c := .Values.config | default dict -}}
{{- if or (get $c "storage-url") (get $c "storage-url-file") (eq (get $c "storage" | toString | lower) "redis") (eq (get $c "storage-way" | toString) "3") }}yes{{ end }}
{{- end }}
{{- /* Empty if the values say who may connect. Otherwise the nodes admit only built-in users. */}}
{{- define "shoal.addsUsers" -}}
{{- $c := .Values.config | default dict -}}
{{- $certificates := or (and .Values.tls.existingSecret .Values.tls.clientCA) (dig "mqtt" "tls" "ca-cert" "" $c) -}}
{{- if not (or (get $c "sources") (get $c "auth") (get $c "listeners") (dig "mqtt" "sources" "" $c) $certificates) }}yes{{ end }}
{{- end }}
{{- define "shoal.config" -}}
data-dir: /data
drain-timeout: 40s
{{- if include "shoal.addsUsers" . }}
sources: {users: {type: builtin}}
{{- end }}
mqtt:
{{- if include "shoal.addsUsers" . }}
  sources: [users]
{{- end }}
  tcp: ':1883'
  ws: ':1882'
  http: ':8080'
  info: {token: '${INFO_TOKEN}'}
{{- if .Values.tls.existingSecret }}
  tls:
    server-cert: /etc/shoal-tls/tls.crt
    server-key: /etc/shoal-tls/tls.key
{{- if .Values.tls.clientCA }}
    ca-cert: /etc/shoal-tls/ca.crt
{{- end }}
{{- end }}
cluster:
{{- if include "shoal.usesRedis" . }}
  name: {{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}
  node-name: ${POD_NAME}
  bind-addr: 0.0.0.0
  advertise-addr: ${POD_IP}
  members: ['{{ include "shoal.name" . }}-nodes:7946']
  raft-expect: {{ .Values.replicaCount }}
{{- if include "shoal.clusterSecret" . }}
  secret: ${CLUSTER_SECRET}
{{- end }}
{{- end }}
{{- define "shoal.file" -}}
{{ toYaml (mergeOverwrite (include "shoal.config" . | fromYaml) .Values.config) }}
{{- end }}
