# Gossipcar without an application: one map for the whole cluster, at http://gossipcar.NAMESPACE/map. Every pod can read
# and write it. To restrict access, add a NetworkPolicy or a CLIENT_TOKEN_FILE (docs/operate/security.md#client-access).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - gossipcar.yaml
components:
  - ../../components/sidecar
# The image of Gossipcar. Put the name of yours here.
images:
  - name: gossipcar
    newName: gossipcar
    newTag: latest
patches:
  # Make the sidecar the main container, because these pods have no other.
  - target:
      kind: Deployment
      name: gossipcar
    patch: |-
      - op: move
        from: /spec/template/spec/initContainers/0
        path: /spec/template/spec/containers/0
      - op: remove
        path: /spec/template/spec/initContainers
      - op: remove
        path: /spec/template/spec/containers/0/restartPolicy
      # The names by which clients reach the Service. It comes last, because it refers to a variable before it.
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: CLIENT_HOSTS
          value: gossipcar,gossipcar.$(MY_POD_NAMESPACE),gossipcar.$(MY_POD_NAMESPACE).svc,gossipcar.$(MY_POD_NAMESPACE).svc.cluster.local
  - path: clients.yaml
labels:
  - pairs:
      app.kubernetes.io/name: gossipcar
    includeSelectors: true
