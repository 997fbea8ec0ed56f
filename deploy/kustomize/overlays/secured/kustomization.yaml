# See the warning in the component `secured`: its NetworkPolicy opens all ports of the pods except the peer port.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/secured
# Also changes the policy's selectors, so that other applications with the sidecar cannot reach these nodes.
labels:
  - pairs:
      app.kubernetes.io/name: gossipcar-example
    includeSelectors: true
