# Tells Kustomize where the Service's name is used, so that `namePrefix` and `nameSuffix` change it there, too. It is an
# annotation, because a path can't name one variable: Kustomize would also rename the values of your init containers.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/metadata/annotations/gossipcar-service
      - path: spec/jobTemplate/spec/template/metadata/annotations/gossipcar-service
