# The example application of k8s-deploy.yaml, to which the component adds the sidecar.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - example.yaml
components:
  - ../components/sidecar
  - ../components/redis
# The image of Gossipcar. Put the name of yours here.
images:
  - name: gossipcar
    newName: gossipcar
    newTag: latest
patches:
  - target:
      kind: Service
      name: gossipcar-peers
    options:
      allowNameChange: true
    patch: |-
      - op: replace
        path: /metadata/name
        value: gossipcar-example
      # The pods of some older releases lack this label. See the Service in k8s-deploy.yaml.
      - op: remove
        path: /spec/selector/gossipcar
# Also changes the Service's selector, so that other applications with the sidecar are not peers of this one.
labels:
  - pairs:
      app.kubernetes.io/name: gossipcar-example
    includeSelectors: true
