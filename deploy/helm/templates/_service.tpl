{{/* The name of the headless Service, and so of the map. Release names may have dots, but Service names may not. */}}
{{- define "gossipcar.serviceName" -}}
{{ tpl (.Values.gossipcar.serviceName | default "{{ .Release.Name }}-peers") . | replace "." "-" }}
{{- end }}

{{/* The pod label by which the Service selects the nodes of this release. */}}
{{- define "gossipcar.podLabels" -}}
gossipcar: {{ include "gossipcar.serviceName" . }}
{{- end }}

{{/* The headless Service through which the nodes find each other. */}}
{{- define "gossipcar.service" -}}
{{- if include "gossipcar.hasSharedObjects" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "gossipcar.serviceName" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "gossipcar.podLabels" . | nindent 4 }}
  ports:
    - name: peers
      port: {{ include "gossipcar.peerPort" . }}
      protocol: TCP
{{- end }}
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
