{{/* The name of the headless Service, and so of the map. Release names may have dots, but Service names may not. */}}
{{- define "gossipcar.serviceName" -}}
{{ tpl (.Values.gossipcar.serviceName | default "{{ .Release.Name }}-peers") . | replace "." "-" }}
{{- end }}

{{/* The name of the Service that lists only the ready pods. Empty unless the value `readyService` is on. */}}
{{- define "gossipcar.readyServiceName" -}}
{{- $value := .Values.gossipcar.readyService | default false | toString | lower -}}
{{- if has $value (list "true" "on" "yes" "enabled" "1") -}}
  {{- $name := include "gossipcar.serviceName" . -}}
  {{- /* A name has at most 63 characters. The hash keeps two long names apart. */ -}}
  {{- if gt (len $name) 57 }}{{ $name = printf "%s-%s" (trunc 48 $name) (sha256sum $name | trunc 8) }}{{ end -}}
  {{- $name }}-ready
{{- else if not (has $value (list "false" "off" "no" "disabled" "0")) -}}
  {{- fail (printf "gossipcar.readyService=%v is not allowed: give true or false" .Values.gossipcar.readyService) -}}
{{- end -}}
{{- end }}

{{/* The pod label by which the Services select the nodes of this release. */}}
{{- define "gossipcar.podLabels" -}}
{{- $name := include "gossipcar.serviceName" . -}}
{{- /* The name is not shortened, because it names the map. */ -}}
{{- if gt (len $name) 63 -}}
  {{- $problem := printf "the Service's name %s has %d characters, but Kubernetes allows 63" $name (len $name) -}}
  {{- fail (printf "%s: set a shorter gossipcar.serviceName, or shorten the release's name" $problem) -}}
{{- end -}}
gossipcar: {{ $name }}
{{- end }}

{{/* The headless Service through which the nodes find each other, and with `readyService` that of the ready pods. */}}
{{- define "gossipcar.service" -}}
{{- if include "gossipcar.hasSharedObjects" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "gossipcar.serviceName" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "gossipcar.serviceTargets" . | nindent 2 }}
{{- with include "gossipcar.readyServiceName" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
spec:
  clusterIP: None
  {{- include "gossipcar.serviceTargets" $ | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The selector and the port, which both Services share. */}}
{{- define "gossipcar.serviceTargets" -}}
selector:
  {{- include "gossipcar.podLabels" . | nindent 2 }}
ports:
  - name: peers
    port: {{ include "gossipcar.peerPort" . }}
    protocol: TCP
{{- end }}

{{/* Lets a drain evict one pod of the map at a time. Leave it out if another budget selects the pods. */}}
{{- define "gossipcar.podDisruptionBudget" -}}
{{- if include "gossipcar.hasSharedObjects" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "gossipcar.serviceName" . }}
spec:
  maxUnavailable: 1
  {{- /* This policy lets a drain evict all crashing pods at once, which keeps the map only with WAIT_FOR_SUCCESSOR. */}}
  {{- if include "gossipcar.waitsForSuccessor" . }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      {{- include "gossipcar.podLabels" . | nindent 6 }}
    {{- /* Kubernetes can't compute a budget that selects the pod of a Job, and then allows no eviction. */}}
    matchExpressions:
      - key: batch.kubernetes.io/job-name
        operator: DoesNotExist
{{- end }}
{{- end }}
