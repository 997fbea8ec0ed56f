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
            - name: MEMCACHED_PORT
              value: "11211"
  jobTemplate:
    spec:
      template: *template
