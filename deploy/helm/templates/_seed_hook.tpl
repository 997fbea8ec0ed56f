{{/*
A Job that imports the seed file after each upgrade and rollback. Empty without the value `seedFile`, and with managed
prefixes, for which the nodes apply the file themselves.
*/}}
{{- define "gossipcar.seedHook" -}}
{{- $isManaged := or .Values.gossipcar.managedPrefixes (.Values.gossipcar.env | default dict).MANAGED_PREFIXES -}}
{{- if and .Values.gossipcar.seedFile (not $isManaged) (include "gossipcar.hasSharedObjects" .) -}}
{{- $values := .Values.gossipcar -}}
{{- /* Only the importer uses this node's client port, so it needs neither a token nor the right to open port 80. */ -}}
{{- $port := "46749" -}}
{{- $env := dict "CLIENT_HOST" "127.0.0.1" "CLIENT_PORT" $port "CLIENT_TOKEN_FILE" "" -}}
{{- $pod := $values.seedHookPodSpec | default dict -}}
{{- $waits := include "gossipcar.waitsForSuccessor" . -}}
{{- /* Unless the node is process 1, the preStop hook can't end a needless wait, which could fail the upgrade. */ -}}
{{- if or $pod.shareProcessNamespace $pod.hostPID -}}
  {{- $waits = "" -}}
  {{- $_ := set $env "WAIT_FOR_SUCCESSOR" "off" -}}
{{- end -}}
{{- /* This pod may be the last one with the map, so its grace period allows for a raised STOP_SECONDS. */ -}}
{{- if and $waits (not (hasKey $pod "terminationGracePeriodSeconds")) -}}
  {{- $pod = set (deepCopy $pod) "terminationGracePeriodSeconds" 120 -}}
{{- end -}}
{{- $volumes := concat (include "gossipcar.volumes" . | fromYamlArray) ($pod.volumes | default list) -}}
{{- $names := list -}}
{{- range $volumes }}{{ $names = append $names .name }}{{ end -}}
{{- range $values.volumeMounts -}}
  {{- if not (has .name $names) -}}
    {{- fail (printf "gossipcar.volumeMounts has %q: add that volume to gossipcar.seedHookPodSpec.volumes" .name) -}}
  {{- end -}}
{{- end -}}
{{- $args := list "import" "/run/gossipcar-seed/seed.json" "--url" (print "http://127.0.0.1:" $port) -}}
{{- with $values.seedPrefix | default ($values.env | default dict).SEED_PREFIX -}}
  {{- $args = append $args (print "--seed-prefix=" .) -}}
{{- end -}}
{{- $prefixes := $values.seedPrune | default list -}}
{{- range kindIs "slice" $prefixes | ternary $prefixes (list $prefixes) -}}
  {{- if or (not (kindIs "string" .)) (regexMatch `^$|\*$|,` (toString .)) -}}
    {{- fail (printf `gossipcar.seedPrune has %s: give a prefix such as "flags/", or a list of them` (toJson .)) -}}
  {{- end -}}
  {{- $args = append $args (print "--prune=" .) -}}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "gossipcar.serviceName" . | trunc 58 | trimSuffix "-" }}-seed
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: PostSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: 600
  template:
    metadata:
      labels:
        {{- include "gossipcar.podLabels" . | nindent 8 }}
      annotations:
        {{- include "gossipcar.podAnnotations" . | nindent 8 }}
    spec:
      {{- with omit $pod "volumes" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- /* With `OnFailure`, Kubernetes would delete a failed Job's pod, and so its log. */}}
      restartPolicy: Never
      initContainers:
        {{- include "gossipcar.container" (dict "root" . "env" $env) | nindent 8 }}
          {{- /*
          A damaged file (status 4) would crash the node until the deadline. Without the file it starts, so the import
          fails at once, and says why. A valid file stays, because only seeds add keys to a full map.
          Without `seedPrune`, the image keeps its own entry point, as in earlier releases.
          */}}
          {{- if $prefixes }}
          command:
            - sh
            - -c
            - python gossipcar.py import --check "$SEED_FILE" >/dev/null 2>&1; [ $? != 4 ] || unset SEED_FILE;
              exec python gossipcar.py
          {{- end }}
          {{- /*
          At zero replicas, no peer has sent entries, so there is no map to keep. A first signal here makes the
          kubelet's the second, which ends the wait.
          */}}
          {{- if $waits }}
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "if python gossipcar.py stats | grep -qx nEntriesIn=0; then kill 1; fi"]
          {{- end }}
      containers:
        - name: import
          image: {{ include "gossipcar.image" . | quote }}
          imagePullPolicy: {{ include "gossipcar.imagePullPolicy" . }}
          args: {{ toJson $args }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits:
              memory: 128Mi
              {{- with (($values.resources | default dict).limits | default dict).cpu }}
              cpu: {{ quote . }}
              {{- end }}
          securityContext:
            {{- toYaml $values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: gossipcar-seed, mountPath: /run/gossipcar-seed, readOnly: true}
      volumes:
        {{- toYaml $volumes | nindent 8 }}
{{- end }}
{{- end }}
