{{/* The name of the Deployment and its Service. Release names may have dots, but Service names may not. */}}
{{- define "app.name" -}}
{{ printf "%s-%s" .Release.Name .Chart.Name | replace "." "-" | trunc 63 | trimSuffix "-" }}
{{- end }}
