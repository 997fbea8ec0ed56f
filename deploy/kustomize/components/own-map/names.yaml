# Tells Kustomize that the label `gossipcar` holds the Service's name, so that renaming the Service changes it.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/metadata/labels/gossipcar
      - path: spec/jobTemplate/spec/template/metadata/labels/gossipcar
      - kind: Service
        path: spec/selector/gossipcar
      - kind: NetworkPolicy
        path: spec/podSelector/matchLabels/gossipcar
      - kind: NetworkPolicy
        path: spec/ingress/from/podSelector/matchLabels/gossipcar
