# Tells Kustomize where the Service's name is used, as in the component `sidecar`.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/metadata/annotations/gossipcar-ready-service
      - path: spec/jobTemplate/spec/template/metadata/annotations/gossipcar-ready-service
