# Only nodes with the same peer secret can sync. Create the Secret first, once per namespace:
# kubectl get secret gossipcar-peers || kubectl create secret generic gossipcar-peers --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
# If pods without a secret already hold a map, roll out the component `secret-permissive` before this one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: secret.yaml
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
