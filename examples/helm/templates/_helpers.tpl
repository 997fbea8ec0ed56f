{{/* The name of the Deployment and its Service. Release names may have dots, but Service names may not. */}}
{{- define "app.name" -}}
{{ printf "%s-%s" .Release.Name .Chart.Name | replace "." "-" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* The pods' labels lack the chart's version, so that a new version with changed flags restarts no pod. */}}
{{- define "app.podLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Helm's usual labels. No selector has them, because a Deployment's selector can't change. */}}
{{- define "app.labels" -}}
{{ include "app.podLabels" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end }}
