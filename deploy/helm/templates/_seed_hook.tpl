{{/*
Fails the render of a chart that relies on a Job to import its seed file, because its keys would silently stop following
the file. Empty for any other chart that includes it.
*/}}
{{- define "gossipcar.seedHook" -}}
{{- $isManaged := or .Values.gossipcar.managedPrefixes (.Values.gossipcar.env | default dict).MANAGED_PREFIXES -}}
{{- if and .Values.gossipcar.seedFile (not $isManaged) (include "gossipcar.hasSharedObjects" .) -}}
  {{- $prefixes := .Values.gossipcar.seedPrune | default "flags/" -}}
  {{- $prefixes = kindIs "slice" $prefixes | ternary $prefixes (list $prefixes) -}}
  {{- fail (print
    "gossipcar.seedHook was removed: set gossipcar.managedPrefixes to the prefixes whose keys follow the seed file, "
    "such as " (toJson $prefixes) "; the nodes then delete the keys under them that the file lacks. "
    "Delete the include of gossipcar.seedHook, and the values seedPrune and seedHookPodSpec"
  ) -}}
{{- end -}}
{{- end }}
