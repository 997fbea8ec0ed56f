apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-{{ .Chart.Name }}
spec:
  replicas: 3
  selector:
    matchLabels:
      app: {{ .Release.Name }}-{{ .Chart.Name }}
  template:
    metadata:
      labels:
        app: {{ .Release.Name }}-{{ .Chart.Name }}
        {{- include "gossipcar.podLabels" . | nindent 8 }}
      annotations:
        {{- include "gossipcar.podAnnotations" . | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 45 # for preStop, the running requests, and then 30 s for the sidecar
      securityContext:
        sysctls:
          {{- include "gossipcar.sysctls" . | nindent 10 }}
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
            - {name: HOST, value: 0.0.0.0}
            - {name: GOSSIPCAR_URL, value: "http://localhost:{{ (.Values.gossipcar.env).CLIENT_PORT }}"}
          ports: [{name: http, containerPort: 8000}]
          readinessProbe: {tcpSocket: {port: http}, periodSeconds: 2}
          # The Service still sends requests to a stopping pod for a moment. If your image has no `sleep`, write
          # `preStop: {sleep: {seconds: 5}}`, which needs Kubernetes 1.30.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext:
            runAsNonRoot: true # your image needs a numeric USER
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
