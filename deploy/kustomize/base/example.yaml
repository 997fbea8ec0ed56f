# The example of k8s-deploy.yaml, which has the reasons, without Gossipcar.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossipcar-example
  labels:
    app.kubernetes.io/name: gossipcar-example
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: gossipcar-example
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gossipcar-example
  labels:
    app.kubernetes.io/name: gossipcar-example
    gossipcar: sidecar
spec:
  replicas: 3
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: gossipcar-example
  template:
    metadata:
      labels:
        app.kubernetes.io/name: gossipcar-example
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: gossipcar-example
          matchLabelKeys:
            - pod-template-hash
      containers:
        - name: app
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent
          command:
            - python
            - -c
            - |
              import os, signal, sys, time
              from gossip.client import Client, GossipcarError

              signal.signal(signal.SIGTERM, lambda *_: sys.exit())
              client = Client()
              while True:
                  try:
                      print("last writer:", client.get("last-writer"))
                      client.put("last-writer", os.environ["HOSTNAME"])
                  except GossipcarError as error:
                      print(error)
                  time.sleep(5)
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
            limits:
              memory: 64Mi
          securityContext:
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
