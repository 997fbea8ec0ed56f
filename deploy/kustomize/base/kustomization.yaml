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
      # Select by the application's label alone, as in k8s-deploy.yaml. Keep this selector: if it has a label that the
      # running pods lack, new nodes don't find them, and the map is lost.
      - op: remove
        path: /spec/selector/gossipcar
# Also changes the Service's selector, so that other applications with the sidecar are not peers of this one.
labels:
  - pairs:
      app.kubernetes.io/name: gossipcar-example
    includeSelectors: true
