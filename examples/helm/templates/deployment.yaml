apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "app.name" . }}
  labels:
    {{- include "app.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      app: {{ include "app.name" . }}
  template:
    metadata:
      labels:
        app: {{ include "app.name" . }}
        {{- include "app.podLabels" . | nindent 8 }}
        {{- include "gossipcar.podLabels" . | nindent 8 }}
      annotations:
        {{- include "gossipcar.podAnnotations" . | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 45 # for preStop, the running requests, and then 30 s for the sidecar
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      securityContext:
        sysctls:
          {{- include "gossipcar.sysctls" . | nindent 10 }}
          {{- include "gossipcar.reservedPorts" . | nindent 10 }}
      topologySpreadConstraints:
        {{- include "gossipcar.topologySpreadConstraints" . | nindent 8 }}
      volumes:
        {{- include "gossipcar.volumes" . | nindent 8 }}
      initContainers:
        {{- include "gossipcar.sidecar" . | nindent 8 }}
      containers:
        - name: {{ .Chart.Name }}
          image: {{ quote .Values.image }}
          env:
            - {name: GOSSIPCAR_URL, value: "http://localhost:{{ (.Values.gossipcar.env).CLIENT_PORT }}"}
            {{- range $name, $value := .Values.env }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
          ports: [{name: http, containerPort: 8000}]
          # Name a path that your workers answer. A TCP probe passes even if they have all died.
          readinessProbe: {httpGet: {path: /online, port: http}, periodSeconds: 2}
          # The Service still sends requests to a stopping pod for a moment. If your image has no `sleep`, write
          # `preStop: {sleep: {seconds: 5}}`, which needs Kubernetes 1.30.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          resources: {{ toJson .Values.resources }}
          securityContext:
            runAsNonRoot: true # your image needs a numeric USER
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
