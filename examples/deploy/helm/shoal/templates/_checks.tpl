{{- /* Fails if a value has another shape than Kubernetes expects, which would refuse it without naming the value. */}}
{{- define "shoal.checkValues" -}}
{{- range $key := list "imagePullSecrets" "extraEnv" "extraEnvFrom" "extraVolumes" "extraVolumeMounts" "initContainers" "extraContainers" "tolerations" "topologySpreadConstraints" }}
  {{- $value := get $.Values $key | default list }}
  {{- $mistake := printf "%s must be a list of objects, as in a Pod; see \"helm show values\"" $key }}
  {{- if not (kindIs "slice" $value) }}{{ fail $mistake }}{{ end }}
  {{- range $value }}
    {{- if not (kindIs "map" .) }}{{ fail $mistake }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
Empty unless a listener accepts clients that prove nothing. The argument has the whole configuration
as "config", and the listener's keys as "listener". The rules are those of docs/server.md.
*/}}
{{- define "shoal.acceptsEverybody" -}}
{{- $config := .config }}
{{- $tls := $config.mqtt.tls | default dict }}
{{- if dig "tls" "server-cert" "" .listener }}{{ $tls = .listener.tls }}{{ end }}
{{- $hasTLS := regexMatch "^(tls|wss|quic)://" (.listener.address | default "tls://") }}
{{- $needsCertificate := and $hasTLS (get $tls "ca-cert") (not (get $tls "cert-optional")) }}
{{- $auth := $config.auth | default dict }}
{{- $defaultIsOpen := or (get $auth "allow-anonymous") (and (hasKey $auth "way") (not (get $auth "way")) (not (get $auth "password-file"))) }}
{{- $names := .listener.sources | default $config.mqtt.sources | default "default" }}
{{- if kindIs "string" $names }}{{ $names = splitList "," (nospace $names) }}{{ end }}
{{- if not $needsCertificate }}
  {{- range $name := $names }}
    {{- with get ($config.sources | default dict) $name }}
      {{- if or (eq (toString .type) "anonymous") (get . "allow-anonymous") }}yes{{ end }}
    {{- else }}
      {{- if or (eq $name "anonymous") (and (eq $name "default") $defaultIsOpen) }}yes{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The names of the service's ports on which every client is accepted, each after a space. */}}
{{- define "shoal.openPorts" -}}
{{- $config := include "shoal.file" . | fromYaml }}
{{- if include "shoal.acceptsEverybody" (dict "config" $config "listener" dict) }}
  {{- if $config.mqtt.tcp }} mqtt{{ end }}
  {{- if $config.mqtt.ws }} ws{{ end }}
{{- end }}
{{- range $port := .Values.service.extraPorts }}
  {{- $number := $port.targetPort | default $port.port }}
  {{- range $listener := $config.listeners }}
    {{- $hasPort := regexMatch (printf ":%v(/|$)" $number) ($listener.address | default "") }}
    {{- if and $hasPort (include "shoal.acceptsEverybody" (dict "config" $config "listener" $listener)) }} {{ $port.name }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}
