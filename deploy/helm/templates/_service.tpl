{{/* The name of the headless Service, and so of the map. Release names may have dots, but Service names may not. */}}
{{- define "gossipcar.serviceName" -}}
{{ .Values.gossipcar.serviceName | default (printf "%s-peers" .Release.Name | replace "." "-") }}
{{- end }}

{{/* The pod label by which the Service selects the nodes of this release. */}}
{{- define "gossipcar.podLabels" -}}
gossipcar: {{ include "gossipcar.serviceName" . }}
{{- end }}

{{/* The headless Service through which the nodes find each other. */}}
{{- define "gossipcar.service" -}}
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
      port: 46747
      protocol: TCP
{{- end }}
