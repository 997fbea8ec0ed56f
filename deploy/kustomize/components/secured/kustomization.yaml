# WARNING: this component's NetworkPolicy allows traffic from everywhere to all ports of the pods except the peer port.
# Policies add up, so in a namespace with ingress policies, it opens application ports that those policies had closed.
# Use the component `secret` instead, and `network-policy` if needed. Switching to them keeps the map.
#
# Only pods with the sidecar can reach the peer port, and only nodes with the same Secret can sync. Create it first:
# kubectl get secret gossipcar-peers || kubectl create secret generic gossipcar-peers --from-literal=secret="$(openssl rand -base64 32)"
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - policy.yaml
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
