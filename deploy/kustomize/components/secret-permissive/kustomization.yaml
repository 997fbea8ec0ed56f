# The first of two rollouts that add a peer secret without losing the map. Nodes sign their messages, but still accept
# unsigned ones, so the secret protects nothing yet. When the rollout has finished, replace this component by `secret`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../secret
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: mode.yaml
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
