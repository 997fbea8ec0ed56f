{{/* The ConfigMap with the file that the value `seedFile` names. Empty if it is not set. */}}
{{- define "gossipcar.seedConfigMap" -}}
{{- with .Values.gossipcar.seedFile -}}
{{- $text := $.Files.Get (toString . | clean) | trimPrefix "\ufeff" -}}
{{- if not $text -}}
  {{- $advice := "name a file in your chart's folder, outside templates/, such as flags.json" -}}
  {{- fail (printf "gossipcar.seedFile=%v is missing or empty: %s" . $advice) -}}
{{- end -}}
{{- /* JSON replaces the bytes that are no UTF-8. In the ConfigMap, they would become other characters. */ -}}
{{- if ne $text (dict "text" $text | toJson | fromJson).text -}}
  {{- fail (printf "gossipcar.seedFile=%s cannot be used: it has another encoding; save it as UTF-8" .) -}}
{{- end -}}
{{- /* A changed ConfigMap starts no rollout, so a syntax error would show only when a node fails to start. */ -}}
{{- $parsed := printf `{"seeds": %s}` $text | fromJson -}}
{{- if not (kindIs "map" $parsed.seeds) -}}
  {{- $reason := $parsed.Error | default "it is no JSON object" -}}
  {{- $advice := `write JSON in UTF-8, such as {"a": "off"}, or convert YAML with "yq -o json FILE"` -}}
  {{- fail (printf `gossipcar.seedFile=%s cannot be used: %s; %s` . $reason $advice) -}}
{{- end -}}
{{- range $key, $entry := $parsed.seeds -}}
  {{- if and (kindIs "map" $entry) (not (include "gossipcar.hasValue" $entry)) -}}
    {{- $advice := "write an object as a string, or convert the file as `gossipcar import --check FILE` advises" -}}
    {{- fail (printf `in gossipcar.seedFile, %q is an object without a string as its "value": %s` $key $advice) -}}
  {{- end -}}
  {{- /* Without the shared objects, no pod gets this file. */ -}}
  {{- if and (kindIs "map" $entry) (include "gossipcar.hasTtl" $entry) (include "gossipcar.hasSharedObjects" $) -}}
    {{- fail (printf "in gossipcar.seedFile, %q has a ttl, with which no node starts: remove the ttl" $key) -}}
  {{- end -}}
{{- end -}}
{{- if include "gossipcar.hasSharedObjects" $ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "gossipcar.serviceName" $ }}-seed
data:
  seed.json: {{ quote $text }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if an object in the seed file is an entry with a value, and so no nested JSON. */}}
{{- define "gossipcar.hasValue" -}}
{{- range $name, $field := . -}}
  {{- if and (has (lower $name) (list "value" "base64")) (kindIs "string" $field) }}yes{{ end -}}
{{- end -}}
{{- end }}

{{/* Not empty if an entry has a `ttl`. As for the node, `TTL` counts only without `ttl`, and if it is not 0. */}}
{{- define "gossipcar.hasTtl" -}}
{{- if hasKey . "ttl" -}}
  {{- if not (kindIs "invalid" .ttl) }}yes{{ end -}}
{{- else -}}
  {{- range $name, $field := . }}{{ if and (eq (lower $name) "ttl") $field }}yes{{ end }}{{ end -}}
{{- end -}}
{{- end }}
