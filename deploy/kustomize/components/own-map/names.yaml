# Tells Kustomize that the label `gossipcar-map` holds the Service's name, so that renaming the Service changes it.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/metadata/labels/gossipcar-map
      - path: spec/jobTemplate/spec/template/metadata/labels/gossipcar-map
      - kind: Service
        path: spec/selector/gossipcar-map
      - kind: NetworkPolicy
        path: spec/podSelector/matchLabels/gossipcar-map
      - kind: NetworkPolicy
        path: spec/ingress/from/podSelector/matchLabels/gossipcar-map
