{{/* The bytes in a size such as 128Mi, "1.5 GiB" or 500M, with the node's units. Empty if it is no such size. */}}
{{- define "gossipcar.bytes" -}}
{{- $units := dict "" 1 "k" 1000 "M" 1000000 "G" 1000000000 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 -}}
{{- $text := toString . | trim | trimSuffix "B" -}}
{{- $number := regexFind `^[0-9]+(\.[0-9]+)?(e\+?[0-9]+)?` $text -}}
{{- $unit := trimPrefix $number $text | trim -}}
{{- if and $number (hasKey $units $unit) }}{{ mulf $number (get $units $unit) | int64 }}{{ end -}}
{{- end }}

{{/* The bytes in the value `mapSize`. Empty if it is not set. */}}
{{- define "gossipcar.mapBytes" -}}
{{- $size := .Values.gossipcar.mapSize -}}
{{- if not (has $size (list nil "")) -}}
  {{- $bytes := include "gossipcar.bytes" $size | int64 -}}
  {{- /* A small number, such as 2048, has lost its unit. */ -}}
  {{- if or (lt $bytes 1000000) (gt $bytes 1099511627776) -}}
    {{- $advice := "give a size from 1M to 1024Gi, such as 128Mi, with the unit Ki, Mi, Gi, k, M or G" -}}
    {{- fail (printf "gossipcar.mapSize=%v is not allowed: %s" $size $advice) -}}
  {{- end -}}
  {{- $bytes -}}
{{- end -}}
{{- end }}

{{/*
The sidecar's resources. Memory that the values don't set follows the rules of docs/operate/sizing.md. The request covers
a full map, because a machine that is short of memory evicts the pods above their request, whatever their budget says.
*/}}
{{- define "gossipcar.resources" -}}
{{- $mapBytes := include "gossipcar.mapBytes" . -}}
{{- $mapMi := divf ($mapBytes | default 67108864) 1048576 -}}
{{- /* A small map's factors leave too little for the empty node, and for the doctor and connections beside it. */ -}}
{{- $isSmall := lt $mapMi 64.0 -}}
{{- $request := printf "%dMi" (mulf 3 $mapMi | ceil | add (ternary 44 0 $isSmall)) -}}
{{- $limit := printf "%dMi" (mulf 6 $mapMi | ceil | add (ternary 128 64 $isSmall)) -}}

{{- $resources := (pick .Values.gossipcar "resources" | deepCopy).resources -}}
{{- $requests := ($resources | default dict).requests | default dict -}}
{{- $limits := ($resources | default dict).limits | default dict -}}
{{- /* Helm has merged the values with the defaults, so only its spelling in values.yaml shows a default. */ -}}
{{- $computesRequest := eq (toString $requests.memory) "196608Ki" -}}
{{- $computesLimit := eq (toString $limits.memory) "458752Ki" -}}
{{- if $computesRequest }}{{ $_ := set $requests "memory" $request }}{{ end -}}
{{- if $computesLimit }}{{ $_ := set $limits "memory" $limit }}{{ end -}}

{{- /* Kubernetes refuses a request above the limit, so the computed one gives way to the explicit one. */ -}}
{{- $requestBytes := include "gossipcar.bytes" $requests.memory | int64 -}}
{{- $limitBytes := include "gossipcar.bytes" $limits.memory | int64 -}}
{{- if and $mapBytes $limitBytes (gt $requestBytes $limitBytes) -}}
  {{- if $computesRequest }}{{ $_ := set $requests "memory" $limits.memory }}{{ end -}}
  {{- if $computesLimit }}{{ $_ := set $limits "memory" $requests.memory }}{{ end -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end }}
