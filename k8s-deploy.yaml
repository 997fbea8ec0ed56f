# An example application whose three pods share a map. It needs Kubernetes 1.29 or newer, for native sidecars.
# For your own application, docs/install/kubernetes.md has a shorter block to paste, which also sets a peer secret.
apiVersion: v1
kind: Service
metadata:
  name: gossipcar-example
  labels: {app.kubernetes.io/name: gossipcar-example}
spec:
  clusterIP: None # DNS lists all pods, so that nodes find each other
  publishNotReadyAddresses: true # a node needs its peers to become ready
  # Add no label that the running pods lack, or new nodes don't find them, and the map is lost.
  selector: {app.kubernetes.io/name: gossipcar-example}
  ports: [{name: peers, port: 46747}] # no named `targetPort`: before Kubernetes 1.32, DNS may then leave out the pods
---
# Lists only the ready pods. A new node waits for their map, so a closed peer port stalls a rollout, and loses nothing.
apiVersion: v1
kind: Service
metadata:
  name: gossipcar-example-ready
  labels: {app.kubernetes.io/name: gossipcar-example}
spec:
  clusterIP: None
  # Only pods with the sidecar, or its first rollout would wait for the old pods for ever.
  selector: {app.kubernetes.io/name: gossipcar-example, gossipcar: sidecar}
  ports: [{name: peers, port: 46747}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossipcar-example
  labels: {app.kubernetes.io/name: gossipcar-example}
spec:
  maxUnavailable: 1 # the map is only in memory, so a drain must leave copies of it
  unhealthyPodEvictionPolicy: AlwaysAllow # crashing pods don't block a drain; unsafe with WAIT_FOR_SUCCESSOR=off
  selector:
    matchLabels: {app.kubernetes.io/name: gossipcar-example}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gossipcar-example
  labels: {app.kubernetes.io/name: gossipcar-example, gossipcar: sidecar}
spec:
  # One pod can fail while another is replaced (docs/operate/keep-the-map.md).
  replicas: 3
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1} # an old pod stops only when a new one has the map
  selector:
    matchLabels: {app.kubernetes.io/name: gossipcar-example}
  template:
    metadata:
      labels: {app.kubernetes.io/name: gossipcar-example, gossipcar: sidecar}
      annotations:
        sidecar.istio.io/nativeSidecar: "true" # Istio's proxy must start first, because probes go through it
    spec:
      automountServiceAccountToken: false # no container uses the Kubernetes API
      enableServiceLinks: false # a Service named `client` would set CLIENT_PORT
      securityContext:
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}] # for port 80 without root
      topologySpreadConstraints: # so that a failed machine costs only one copy of the map
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: gossipcar-example}
          matchLabelKeys: [pod-template-hash] # old pods are about to stop, so they don't count
      initContainers:
        # Serves the map to this pod, at http://localhost:80 and redis://localhost:6379.
        - name: gossipcar
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent # or Kubernetes pulls `latest`, although you have built it locally
          restartPolicy: Always # a sidecar: it starts before the application, and stops after it
          terminationMessagePolicy: FallbackToLogsOnError # `kubectl describe` shows why the node has exited
          env: # the node admits only the Service's pods; a secret is safer (docs/operate/security.md)
            - {name: MY_POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: SERVICE_DNS_NAME, value: gossipcar-example.$(MY_POD_NAMESPACE).svc} # the first Service
            - {name: READY_DNS_NAME, value: gossipcar-example-ready.$(MY_POD_NAMESPACE).svc} # the second one
            - {name: CLUSTER_NAME, value: $(MY_POD_NAMESPACE)/gossipcar-example} # each namespace has its own map
            - {name: MY_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}} # so that the node knows itself in DNS
            - {name: REDIS_PORT, value: "6379"}
          ports: [{name: peers, containerPort: 46747}] # also for probes and metrics
          # Some kubelets mishandle any sidecar with a startup probe: see docs/install/platforms.md#platforms.
          startupProbe: # the application starts when the node has the map
            httpGet: {path: /readyz, port: peers}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 540 # nine minutes for the copy, because a rollout counts as stuck after ten
          readinessProbe: # a node that stops is not ready
            httpGet: {path: /readyz, port: peers}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /healthz, port: peers}
            timeoutSeconds: 5 # generous, because a restarted node has to copy the map again
          resources: # for the default MAX_STORE_BYTES of 64 MiB (docs/operate/sizing.md)
            requests: {cpu: 50m, memory: 192Mi}
            limits: {memory: 448Mi} # none for CPU, because a throttled node delays the writes of all pods
          securityContext: # the pod security standard `restricted`; no `runAsUser`, because OpenShift chooses it
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        # The application. To watch it: kubectl logs -l app.kubernetes.io/name=gossipcar-example -c app --prefix -f
        - name: app
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent
          command:
            - python
            - -c
            # Process 1 ignores SIGTERM by default, which would leave the node no time for its handover.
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
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          securityContext:
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
