{{/* The sidecar, as the first item of `initContainers`. Comments in k8s-deploy.yaml explain its lines. */}}
{{- define "gossipcar.sidecar" -}}
{{ include "gossipcar.container" (dict "root" . "env" dict) }}
{{- end }}

{{/* The sidecar of a hook. Helm runs hooks before it creates the Service, so the node must start without it. */}}
{{- define "gossipcar.hookSidecar" -}}
{{- $env := dict "WAIT_FOR_SUCCESSOR" "off" "BOOTSTRAP_POLICY" "best-effort" -}}
{{ include "gossipcar.container" (dict "root" . "env" $env "isHook" true) }}
{{- end }}

{{/* The container of these templates. `root` is the chart's context, and `env` has settings that override its values. */}}
{{- define "gossipcar.container" -}}
{{- include "gossipcar.refuseRemovedValues" .root -}}
{{- $values := .root.Values.gossipcar -}}
{{- $env := dict
  "SERVICE_DNS_NAME" "$(MY_SERVICE_NAME).$(MY_POD_NAMESPACE).svc"
  "CLUSTER_NAME" "$(MY_POD_NAMESPACE)/$(MY_SERVICE_NAME)"
-}}
{{- /* A hook's node is not strict, and so has no use for the ready pods. */ -}}
{{- with and (not .isHook) (include "gossipcar.readyServiceName" .root) -}}
  {{- $_ := set $env "READY_DNS_NAME" (print . ".$(MY_POD_NAMESPACE).svc") -}}
{{- end -}}
{{- if $values.secretName }}{{ $_ := set $env "PEER_SECRET_FILE" "/etc/gossipcar/secret" }}{{ end -}}
{{- if $values.tlsSecretName -}}
  {{- $_ := set $env "PEER_TLS_CERT" "/run/gossipcar-tls/tls.crt" -}}
  {{- $_ := set $env "PEER_TLS_KEY" "/run/gossipcar-tls/tls.key" -}}
  {{- $_ := set $env "PEER_TLS_CA" "/run/gossipcar-tls/ca.crt" -}}
{{- end -}}
{{- with include "gossipcar.unknownValues" .root }}{{ $_ := set $env "UNKNOWN_CHART_VALUES" . }}{{ end -}}
{{- $derived := include "gossipcar.derivedSettings" .root | fromJson -}}
{{- /*
Helm runs hooks before it creates the ConfigMap of `seedFile`. A pod waits only for the volumes that it mounts.
A hook keeps the SEED_FILE in `env`, so it then needs that file's prefixes, too.
*/ -}}
{{- if and .isHook $derived.SEED_FILE -}}
  {{- $derived = omit $derived "SEED_FILE" "SEED_PREFIX" "MANAGED_PREFIXES" -}}
{{- end -}}
{{- $env = mergeOverwrite $env ($values.env | default dict) $derived .env -}}
{{- /*
The node's default policy is fully strict only with both Services. Without the ready Service, a node whose Service is
missing or selects no pod would start with an empty map, and the rollout would go on.
*/ -}}
{{- if not (or $env.BOOTSTRAP_POLICY (and $env.SERVICE_DNS_NAME $env.READY_DNS_NAME)) -}}
  {{- $_ := set $env "BOOTSTRAP_POLICY" "strict" -}}
{{- end -}}
{{- $healthPort := include "gossipcar.healthPort" .root -}}
{{- $probedPort := empty $healthPort | ternary "peers" "health" -}}
- name: gossipcar
  image: {{ include "gossipcar.image" .root | quote }}
  imagePullPolicy: {{ include "gossipcar.imagePullPolicy" .root }}
  restartPolicy: Always
  terminationMessagePolicy: FallbackToLogsOnError
  env:
    - name: MY_SERVICE_NAME
      value: {{ include "gossipcar.serviceName" .root }}
    - name: MY_POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: MY_POD_IP
      valueFrom:
        fieldRef:
          fieldPath: status.podIP
    - name: MY_POD_NAME
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    {{- range $name, $value := $env }}
    {{- if not (kindIs "invalid" $value) }}
    - name: {{ $name }}
      {{- /* Helm reads numbers as floats, and without toJson it prints 67108864 as 6.7108864e+07. */}}
      value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
    {{- end }}
    {{- end }}
  ports:
    - name: peers
      containerPort: {{ include "gossipcar.peerPort" .root }}
      protocol: TCP
    {{- with $healthPort }}
    - name: health
      containerPort: {{ . }}
      protocol: TCP
    {{- end }}
  startupProbe:
    httpGet:
      path: /readyz
      port: {{ $probedPort }}
    periodSeconds: 1
    timeoutSeconds: 2
    failureThreshold: 540
  readinessProbe:
    httpGet:
      path: /readyz
      port: {{ $probedPort }}
    periodSeconds: 5
    timeoutSeconds: 2
    failureThreshold: 2
  livenessProbe:
    httpGet:
      path: /healthz
      port: {{ $probedPort }}
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 3
  resources:
    {{- include "gossipcar.resources" .root | nindent 4 }}
  securityContext:
    {{- toYaml $values.securityContext | nindent 4 }}
  {{- if or $values.secretName $values.tlsSecretName $derived.SEED_FILE $values.volumeMounts }}
  volumeMounts:
    {{- if $values.secretName }}
    - name: gossipcar-peers
      mountPath: /etc/gossipcar
      readOnly: true
    {{- end }}
    {{- if $values.tlsSecretName }}
    - name: gossipcar-tls
      mountPath: /run/gossipcar-tls
      readOnly: true
    {{- end }}
    {{- if $derived.SEED_FILE }}
    - name: gossipcar-seed
      mountPath: /run/gossipcar-seed
      readOnly: true
    {{- end }}
    {{- with $values.volumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The volumes with the peer secret, the certificate and the seed file, as items of the pod's `volumes`. */}}
{{- define "gossipcar.volumes" -}}
{{- with .Values.gossipcar.secretName -}}
- name: gossipcar-peers
  secret:
    secretName: {{ quote . }}
{{- end }}
{{- with .Values.gossipcar.tlsSecretName }}
- name: gossipcar-tls
  secret:
    secretName: {{ quote . }}
{{- end }}
{{- if .Values.gossipcar.seedFile }}
- name: gossipcar-seed
  configMap:
    name: {{ include "gossipcar.serviceName" . }}-seed
{{- end }}
{{- end }}

{{/* The item of the pod's `topologySpreadConstraints` with which a failed machine costs few copies of the map. */}}
{{- define "gossipcar.topologySpreadConstraints" -}}
- maxSkew: 1
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "gossipcar.podLabels" . | nindent 6 }}
  {{- /* The old pods of a rollout are about to stop, so they don't count. */}}
  matchLabelKeys: [pod-template-hash]
{{- end }}

{{/* The item of the pod's `securityContext.sysctls` that lets the node open port 80 without root. */}}
{{- define "gossipcar.sysctls" -}}
- name: net.ipv4.ip_unprivileged_port_start
  value: "0"
{{- end }}

{{/* Pod annotations: Istio starts its proxy before the node, and the PodMonitor finds the health port. */}}
{{- define "gossipcar.podAnnotations" -}}
sidecar.istio.io/nativeSidecar: "true"
{{- with include "gossipcar.healthPort" . }}
gossipcar-health-port: {{ quote . }}
{{- end }}
{{- end }}
