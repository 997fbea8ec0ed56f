{{/* The node's settings that the values `mapSize`, `seedFile` and the prefixes stand for, as JSON. */}}
{{- define "gossipcar.derivedSettings" -}}
{{- $env := .Values.gossipcar.env | default dict -}}
{{- $conflict := "gossipcar.%s and gossipcar.env.%s are both set: remove one" -}}
{{- $settings := dict -}}
{{- with include "gossipcar.mapBytes" . -}}
  {{- /* 67108864 is the default in values.yaml. */ -}}
  {{- if and $env.MAX_STORE_BYTES (ne (toJson $env.MAX_STORE_BYTES) "67108864") -}}
    {{- fail (printf $conflict "mapSize" "MAX_STORE_BYTES") -}}
  {{- end -}}
  {{- $_ := set $settings "MAX_STORE_BYTES" . -}}
{{- end -}}
{{- with .Values.gossipcar.cachePrefixes -}}
  {{- if $env.CACHE_PREFIXES }}{{ fail (printf $conflict "cachePrefixes" "CACHE_PREFIXES") }}{{ end -}}
  {{- $_ := set $settings "CACHE_PREFIXES" (include "gossipcar.joinPrefixes" .) -}}
{{- end -}}
{{- with .Values.gossipcar.managedPrefixes -}}
  {{- if $env.MANAGED_PREFIXES }}{{ fail (printf $conflict "managedPrefixes" "MANAGED_PREFIXES") }}{{ end -}}
  {{- $prefixes := kindIs "slice" . | ternary . (list .) -}}
  {{- range $prefixes -}}
    {{- if or (not (kindIs "string" .)) (regexMatch `^$|[*,]` (toString .)) -}}
      {{- fail (printf `gossipcar.managedPrefixes has %s: give prefixes in quotes, such as ["flags/"]` (toJson .)) -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $settings "MANAGED_PREFIXES" (join "," $prefixes) -}}
{{- end -}}
{{- if .Values.gossipcar.seedFile -}}
  {{- if $env.SEED_FILE }}{{ fail (printf $conflict "seedFile" "SEED_FILE") }}{{ end -}}
  {{- $_ := set $settings "SEED_FILE" "/run/gossipcar-seed/seed.json" -}}
{{- end -}}
{{- with .Values.gossipcar.seedPrefix -}}
  {{- if $env.SEED_PREFIX }}{{ fail (printf $conflict "seedPrefix" "SEED_PREFIX") }}{{ end -}}
  {{- if or (not (kindIs "string" .)) (regexMatch `[*,]` (toString .)) -}}
    {{- fail (printf `gossipcar.seedPrefix is %s: give one prefix in quotes, such as "flags/"` (toJson .)) -}}
  {{- end -}}
  {{- $_ := set $settings "SEED_PREFIX" . -}}
{{- end -}}
{{- toJson $settings -}}
{{- end }}

{{/* Not empty if WAIT_FOR_SUCCESSOR is on. That is the node's default, unless `env` removes SERVICE_DNS_NAME. */}}
{{- define "gossipcar.waitsForSuccessor" -}}
{{- $env := .Values.gossipcar.env | default dict -}}
{{- $hasService := or (not (hasKey $env "SERVICE_DNS_NAME")) $env.SERVICE_DNS_NAME -}}
{{- /* The node ignores quotes, spaces and a comment around the word. */ -}}
{{- $word := $env.WAIT_FOR_SUCCESSOR | toString | lower | splitList "#" | first | regexFind "[a-z0-9]+" -}}
{{- $isOn := has $word (list "on" "true" "yes" "enabled" "1") -}}
{{- $isOff := has $word (list "off" "false" "no" "disabled" "0") -}}
{{- if or $isOn (and $hasService (not $isOff)) }}yes{{ end -}}
{{- end }}

{{/* A list of prefixes, or one string, as the value of CACHE_PREFIXES. */}}
{{- define "gossipcar.joinPrefixes" -}}
{{- $prefixes := list -}}
{{- range $prefix := kindIs "slice" . | ternary . (list .) -}}
  {{- /* YAML reads `- db1:` as a mapping, and has then changed a key such as `on` or `01`. So don't guess. */ -}}
  {{- if not (kindIs "string" $prefix) -}}
    {{- $advice := `put each prefix in quotes, as in ["db1:", "cache/"]` -}}
    {{- fail (printf "gossipcar.cachePrefixes has %s, which is no string: %s" (toJson $prefix) $advice) -}}
  {{- end -}}
  {{- $prefixes = append $prefixes $prefix -}}
{{- end -}}
{{- join "," $prefixes -}}
{{- end }}
