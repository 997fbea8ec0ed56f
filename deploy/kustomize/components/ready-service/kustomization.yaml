# A second Service that lists only the ready pods. New nodes wait for these (READY_DNS_NAME), so a closed peer port stalls
# a rollout instead of losing the map. If you rename the Service `gossipcar-peers`, rename this one, too. List this
# component before `own-map`, which gives both Services their selector.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: name.yaml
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
configurations:
  - names.yaml
