apiVersion: v1
kind: Service
metadata:
  name: {{ include "app.name" . }}
  labels:
    {{- include "app.labels" . | nindent 4 }}
spec:
  selector:
    app: {{ include "app.name" . }}
  ports: [{name: http, port: 8000, targetPort: http}]
