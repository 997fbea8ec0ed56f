# Separates this kustomization's map from other maps in the namespace. Its pods get the label `gossipcar: <name of the
# Service>` instead of `gossipcar: sidecar`, so the Services and policies of other installs don't select them. List this
# component last, and rename the Service with a patch, as the manual shows. Adding this component to running pods loses
# their map, because the Service no longer selects them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: label.yaml
    target:
      kind: (Deployment|StatefulSet|DaemonSet|Job|CronJob)
      labelSelector: gossipcar=sidecar
  - target:
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar=sidecar
    patch: |-
      - op: remove
        path: /spec/jobTemplate
  - target:
      kind: CronJob
      labelSelector: gossipcar=sidecar
    patch: |-
      - op: remove
        path: /spec/template
  - target:
      kind: Service
      name: gossipcar-(peers|ready)
    patch: |-
      - op: replace
        path: /spec/selector/gossipcar
        value: gossipcar-peers
  - target:
      kind: NetworkPolicy
      name: gossipcar-peers
    patch: |-
      - op: replace
        path: /spec/podSelector/matchLabels/gossipcar
        value: gossipcar-peers
      - op: replace
        path: /spec/ingress/0/from/0/podSelector/matchLabels/gossipcar
        value: gossipcar-peers
configurations:
  - names.yaml
