{{- include "shoal.checkValues" . }}
{{- /*
"helm upgrade --reuse-values" ignores the defaults of a newer chart. So each value that an earlier
chart did not have may be missing here.
*/ -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "shoal.name" . }}
  labels:
    {{- include "shoal.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "shoal.name" . }}-nodes
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel # no pod is ready before a majority runs
  minReadySeconds: 10
  # A roll stops no pod while another one is not ready. This needs the feature gate
  # MaxUnavailableStatefulSet; see "Kubernetes" in docs/cluster.md.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}
  selector:
    matchLabels:
      {{- include "shoal.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "shoal.labels" . | nindent 8 }}
        {{- range $name, $value := .Values.podLabels }}
        {{- if hasKey (include "shoal.labels" $ | fromYaml) $name }}
        {{- fail (printf "podLabels: the services find the pods by the label %s, so choose another name" $name) }}
        {{- end }}
        {{ quote $name }}: {{ quote $value }}
        {{- end }}
      annotations:
        {{- range $name, $value := .Values.podAnnotations }}
        {{ quote $name }}: {{ quote $value }}
        {{- end }}
        {{- with .Values.files }}
        checksum/files: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- /* A change restarts the pods. raft-expect matters only while the cluster is created. */}}
        checksum/config: {{ print (regexReplaceAll "raft-expect: [0-9]+" (include "shoal.file" .) "") .Values.token.value .Values.clusterSecret.value | sha256sum | quote }}
    spec:
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false # otherwise variables such as SHOAL_PORT would look like settings
      {{- with .Values.podSecurityContext }}
      securityContext: {{ toJson . }}
      {{- else }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "topologySpreadConstraints" "initContainers" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "shoal.labels" . | nindent 20 }}
        {{- end }}
      containers:
        - name: shoal
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [-conf, /etc/shoal/shoal.yml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: INFO_TOKEN, valueFrom: {secretKeyRef: {name: {{ include "shoal.secret" . }}, key: {{ .Values.token.key }}}}}
            {{- with include "shoal.clusterSecret" . }}
            - {name: CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: {{ . }}, key: {{ $.Values.clusterSecret.key }}}}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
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
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- with .Values.securityContext }}
          securityContext: {{ toJson . }}
          {{- else }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/shoal, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/shoal-tls, readOnly: true}
            {{- end }}
            {{- if .Values.files }}
            - {name: files, mountPath: /etc/shoal-files, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {name: config, secret: {secretName: {{ include "shoal.name" . }}-config}}
        {{- if .Values.files }}
        - {name: files, secret: {secretName: {{ include "shoal.name" . }}-files}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if .Values.tls.existingSecret }}
        - {name: tls, secret: {secretName: {{ .Values.tls.existingSecret }}}}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
  {{- end }}
