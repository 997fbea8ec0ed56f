apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template: &template
    spec:
      initContainers:
        - name: gossipcar
          env:
            - name: REDIS_PORT
              value: "6379"
  jobTemplate:
    spec:
      template: *template
