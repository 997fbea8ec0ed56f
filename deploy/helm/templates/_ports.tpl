{{/* The number in a port's setting, such as 46747 or "46747/tcp". Empty if it is not set, or is 0. */}}
{{- define "gossipcar.portNumber" -}}
{{ toJson . | regexFind "[1-9][0-9]*" }}
{{- end }}

{{/* The number of the peer port. */}}
{{- define "gossipcar.peerPort" -}}
{{ include "gossipcar.portNumber" (.Values.gossipcar.env | default dict).PEER_PORT | default 46747 }}
{{- end }}

{{/* The number of the health port, which the node opens with TLS or HEALTH_PORT. Empty if it opens none. */}}
{{- define "gossipcar.healthPort" -}}
{{- $env := .Values.gossipcar.env | default dict -}}
{{- $withTls := or .Values.gossipcar.tlsSecretName $env.PEER_TLS_CERT -}}
{{ include "gossipcar.portNumber" $env.HEALTH_PORT | default (empty $withTls | ternary "" "46748") }}
{{- end }}

{{- /*
The item of the pod's `securityContext.sysctls` that keeps outgoing connections from taking the node's ports before it
opens them. Empty without a health port. It is not part of `gossipcar.sysctls`, because charts may have the item
already, and Kubernetes refuses a second one.
*/}}
{{- define "gossipcar.reservedPorts" -}}
{{- with include "gossipcar.healthPort" . -}}
- name: net.ipv4.ip_local_reserved_ports
  value: "{{ include "gossipcar.peerPort" $ }},{{ . }}"
{{- end }}
{{- end }}
