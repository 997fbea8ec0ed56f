{{/* Lets the Prometheus operator scrape the nodes of this map. */}}
{{- define "gossipcar.podMonitor" -}}
{{- if include "gossipcar.hasSharedObjects" . -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "gossipcar.monitoringMetadata" . | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "gossipcar.podLabels" . | nindent 6 }}
  podTargetLabels: [gossipcar]
  podMetricsEndpoints:
    - port: {{ include "gossipcar.healthPort" . | empty | ternary "peers" "health" }}
{{- end }}
{{- end }}

{{/* The alerts of deploy/alerts.yaml. They see only this map, or each release would fire for all maps. */}}
{{- define "gossipcar.prometheusRule" -}}
{{- if include "gossipcar.hasSharedObjects" . -}}
{{- $library := required "list gossipcar under `dependencies` in this chart's Chart.yaml" .Subcharts.gossipcar -}}
{{- $alerts := $library.Files.Get "alerts.yaml" | required "the chart gossipcar lacks its alerts.yaml" | fromYaml -}}
{{- $selector := printf "{namespace=%q, gossipcar=%q}" .Release.Namespace (include "gossipcar.serviceName" .) -}}
{{- $disabled := .Values.gossipcar.disabledAlerts | default list -}}
{{- $disabled = kindIs "slice" $disabled | ternary $disabled (toString $disabled | nospace | splitList ",") -}}
{{- $unknown := $disabled -}}
{{- range $group := $alerts.groups -}}
  {{- $rules := list -}}
  {{- range $rule := $group.rules -}}
    {{- $expression := regexReplaceAll `\b(gossipcar_\w+|process_\w+|up)\b` $rule.expr (print "${1}" $selector) -}}
    {{- /* A metric that had a selector now has two, which become one. */ -}}
    {{- $_ := set $rule "expr" (replace "}{" ", " $expression) -}}
    {{- with $.Values.gossipcar.runbookUrl -}}
      {{- $_ := set $rule.annotations "runbook_url" (replace "docs/runbook.md" . $rule.annotations.runbook_url) -}}
    {{- end -}}
    {{- if not (has $rule.alert $disabled) }}{{ $rules = append $rules $rule }}{{ end -}}
    {{- $unknown = without $unknown $rule.alert -}}
  {{- end -}}
  {{- $_ := set $group "rules" $rules -}}
{{- end -}}
{{- with $unknown -}}
  {{- fail (printf "gossipcar.disabledAlerts has %s, but the runbook has no such alert" (toJson (first .))) -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "gossipcar.monitoringMetadata" . | nindent 2 }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}

{{/* It names the namespace, so that `kubectl apply -n` refuses alerts that were rendered for another one. */}}
{{- define "gossipcar.monitoringMetadata" -}}
name: {{ include "gossipcar.serviceName" . }}
namespace: {{ quote .Release.Namespace }}
{{- with .Values.gossipcar.monitoringLabels }}
labels:
  {{- range $name, $value := . }}
  {{ quote $name }}: {{ quote $value }}
  {{- end }}
{{- end }}
{{- end }}
