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
            - name: PEER_SECRET_MODE
              value: permissive
  jobTemplate:
    spec:
      template: *template
