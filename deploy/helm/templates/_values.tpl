{{/* The image's name. The value is a string, or has `repository` and `tag`, as in most charts. */}}
{{- define "gossipcar.image" -}}
{{- $image := .Values.gossipcar.image -}}
{{- if kindIs "map" $image -}}
  {{- with $image.registry }}{{ . }}/{{ end -}}
  {{- $image.repository | default "gossipcar" -}}
  {{- if and (kindIs "float64" $image.tag) (contains "." (toJson $image.tag)) -}}
    {{- fail (printf "gossipcar.image.tag is the number %v, which may have lost a zero: put it in quotes" $image.tag) -}}
  {{- end -}}
  {{- /* Helm reads numbers as floats, and without toJson it prints 20270101 as 2.0270101e+07. */ -}}
  {{- with $image.tag }}:{{ kindIs "string" . | ternary . (toJson .) }}{{ end -}}
  {{- with $image.digest }}@{{ . }}{{ end -}}
{{- else -}}
  {{- $image | default "" -}}
{{- end -}}
{{- end }}

{{/* The image's pull policy. */}}
{{- define "gossipcar.imagePullPolicy" -}}
{{- $image := .Values.gossipcar.image -}}
{{ (kindIs "map" $image | ternary $image dict).pullPolicy | default "IfNotPresent" }}
{{- end }}

{{/* Fails the render if a value of the removed seed hook is set, because it would silently have no effect. */}}
{{- define "gossipcar.refuseRemovedValues" -}}
{{- range $name, $value := pick .Values.gossipcar "seedPrune" "seedHookPodSpec" -}}
  {{- if not (kindIs "invalid" $value) -}}
    {{- fail (print
      "gossipcar." $name " was removed: delete it from your values, and list the prefixes whose keys follow the seed "
      "file in gossipcar.managedPrefixes. If an earlier revision passes it on, as with --reuse-values, upgrade once "
      "with --reset-values instead, and pass the other values that `helm get values` prints"
    ) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
The names under `gossipcar` that the chart doesn't know, separated by commas. The node warns about them, and has the
same list. They don't fail the render, because a chart that has one may be running.
*/}}
{{- define "gossipcar.unknownValues" -}}
{{- $known := list
  "image" "serviceName" "readyService" "secretName" "tlsSecretName" "mapSize" "cachePrefixes" "seedFile" "seedPrefix"
  "managedPrefixes" "sharedObjects" "monitoringLabels" "runbookUrl" "disabledAlerts" "env" "volumeMounts" "resources"
  "securityContext"
-}}
{{- /* Helm adds `global`. `enabled` is the usual condition, also in a parent chart, whose conditions are hidden here. */ -}}
{{- $known = concat $known (list "global" "enabled") -}}
{{- range $dependency := (.Chart | default dict).Dependencies -}}
  {{- range $condition := splitList "," $dependency.Condition -}}
    {{- $path := trim $condition | splitList "." -}}
    {{- if and (eq (first $path) "gossipcar") (rest $path) }}{{ $known = append $known (index $path 1) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $unknown := list -}}
{{- range $name, $value := .Values.gossipcar -}}
  {{- /* A null unsets a value, and Helm may pass it on. */ -}}
  {{- if not (or (has $name $known) (kindIs "invalid" $value)) }}{{ $unknown = append $unknown $name }}{{ end -}}
{{- end -}}
{{- if kindIs "map" .Values.gossipcar.image -}}
  {{- range $name, $_ := omit .Values.gossipcar.image "registry" "repository" "tag" "digest" "pullPolicy" -}}
    {{- $unknown = append $unknown (print "image." $name) -}}
  {{- end -}}
{{- end -}}
{{- join "," $unknown -}}
{{- end }}

{{/* Not empty if this release renders the objects that are named after the map. */}}
{{- define "gossipcar.hasSharedObjects" -}}
{{- /* A null counts as the default, and the string "false" as false. */ -}}
{{- if ne (toString .Values.gossipcar.sharedObjects | lower) "false" }}yes{{ end -}}
{{- end }}
