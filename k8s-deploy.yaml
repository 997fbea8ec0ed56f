# An application with three pods that share a map through Gossipcar. To use it for your own application, replace the
# container `app`, and the name `gossipcar-example` everywhere. You need Kubernetes 1.29 or newer, for native sidecars.
# The README has a shorter block to paste, which also sets a peer secret. deploy/kustomize/base renders the same pods.
apiVersion: v1
kind: Service
metadata:
  name: gossipcar-example
  labels:
    app.kubernetes.io/name: gossipcar-example
spec:
  # Headless: DNS returns the addresses of all pods, so nodes find each other.
  clusterIP: None
  # Nodes have to find each other before they are ready, because they are ready only after the bootstrap.
  publishNotReadyAddresses: true
  # Use only labels that the pods of all releases have. Otherwise, old and new nodes don't find each other during an
  # update or a rollback, because `kubectl rollout undo` changes the pods, but not the Service.
  selector:
    app.kubernetes.io/name: gossipcar-example
  ports:
    - name: peers
      # Headless Services don't translate ports, so this must be the port that nodes listen on. Don't add a `targetPort`
      # with a name: before Kubernetes 1.32, some DNS servers then leave out pods whose port is that of a sidecar.
      port: 46747
      protocol: TCP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossipcar-example
  labels:
    app.kubernetes.io/name: gossipcar-example
spec:
  # The map is in memory only. Draining machines may stop one pod at a time, so that copies of the map remain.
  maxUnavailable: 1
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
  # Three copies of the map: one can fail while another is replaced.
  replicas: 3
  # Optional, like the strategy below: Kubernetes' defaults keep the map, too. These settings also cover a rollback to
  # releases before 0.4, whose bootstrap may miss the latest writes.
  minReadySeconds: 10
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # An old pod stops only when a new pod is ready and has a copy of the map.
      maxUnavailable: 0
      # One at a time, so that most nodes always have the map.
      maxSurge: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: gossipcar-example
  template:
    metadata:
      labels:
        app.kubernetes.io/name: gossipcar-example
        gossipcar: sidecar
      annotations:
        # Only for clusters with Istio: its proxy must start before Gossipcar, because probes go through it.
        sidecar.istio.io/nativeSidecar: "true"
    spec:
      # The application stops first. Then Gossipcar hands its entries over to a peer, for up to 25 s (STOP_SECONDS).
      terminationGracePeriodSeconds: 30
      # These containers don't use the Kubernetes API.
      automountServiceAccountToken: false
      # Otherwise, Kubernetes sets variables such as CLIENT_PORT=tcp://10.0.0.1:80 for each Service in the namespace.
      enableServiceLinks: false
      securityContext:
        sysctls:
          # Allows processes in this pod to open port 80 without root or capabilities.
          # Kubernetes has allowed this sysctl by default since 1.22.
          - name: net.ipv4.ip_unprivileged_port_start
            value: "0"
      topologySpreadConstraints:
        # Spread the pods, so that the failure of a machine costs one copy of the map. If that is impossible,
        # start them anyway.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: gossipcar-example
          # During an update, count only the new pods, because the old ones will stop.
          matchLabelKeys:
            - pod-template-hash
      initContainers:
        - name: gossipcar
          # Build it with `docker build -t gossipcar:latest .`, and push it to the registry that your cluster uses.
          image: gossipcar:latest
          # Use an image that is already on the machine. Without this line, Kubernetes always pulls `latest`.
          imagePullPolicy: IfNotPresent
          # Makes this a sidecar: it starts before the application and stops after it.
          restartPolicy: Always
          env:
            # The name of the Service above. The variables below refer to these two.
            - name: MY_SERVICE_NAME
              value: gossipcar-example
            - name: MY_POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The node adds the cluster's domain. So each lookup takes one DNS query, instead of four or more.
            - name: SERVICE_DNS_NAME
              value: $(MY_SERVICE_NAME).$(MY_POD_NAMESPACE).svc
            # Nodes sync only with nodes of the same cluster. The name includes the namespace, so that each namespace
            # has its own map, even if Kubernetes reuses the address of a pod.
            - name: CLUSTER_NAME
              value: $(MY_POD_NAMESPACE)/$(MY_SERVICE_NAME)
            # Tells the node which of the Service's addresses is its own.
            - name: MY_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Name of the node in its statistics.
            - name: MY_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Without a peer secret, sync only with pods that the Service lists. A secret is safer (docs/security.md).
            - name: PEER_ADMISSION
              value: discovered
            # Stay unready while the map can't be copied, for example during a DNS outage. A rollout then stalls, and
            # the old pods keep the map.
            - name: BOOTSTRAP_POLICY
              value: strict
            # The HTTP port, at http://localhost:80. It is open in this pod only, so it is not in `ports`. If your
            # application uses port 80 itself, choose another one.
            - name: CLIENT_PORT
              value: "80"
            # The Redis port, for this pod only: REDIS_URL=redis://localhost:6379.
            - name: REDIS_PORT
              value: "6379"
            # The memcached port, for this pod only: localhost:11211.
            # - name: MEMCACHED_PORT
            #   value: "11211"
            # The last pod that stops waits up to 25 s for a new one. With a single replica, turn this on. Then
            # also give the budget `unhealthyPodEvictionPolicy: AlwaysAllow`, so that crashing pods don't block drains.
            # - name: WAIT_FOR_SUCCESSOR
            #   value: "on"
            # 64 MiB of keys and values. If you change it, change the memory limit below, too.
            - name: MAX_STORE_BYTES
              value: "67108864"
          ports:
            # For peers, health checks and metrics.
            - name: peers
              containerPort: 46747
              protocol: TCP
          # The application starts when the node has copied the map from a peer. If no peer has one, the node is ready
          # after some seconds. In nine minutes, even a busy machine copies over two million keys. After ten minutes,
          # Kubernetes would report that the update is stuck (progressDeadlineSeconds).
          startupProbe:
            httpGet:
              path: /readyz
              port: peers
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 540
          # A node that is stopping is not ready.
          readinessProbe:
            httpGet:
              path: /readyz
              port: peers
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          # A restarted node has to copy the map again, so restart it only after 30 s without an answer.
          livenessProbe:
            httpGet:
              path: /healthz
              port: peers
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests:
              # An idle node needs under 1 percent of a core. No CPU limit, because throttling would add latency.
              cpu: 50m
              # Enough for a full map of sessions. A machine that is short of memory evicts pods above their request first.
              memory: 192Mi
            limits:
              # 6 x MAX_STORE_BYTES + 64 MiB: enough for a full map, also after a network partition. If you raise
              # MAX_STORE_BYTES, raise this, too.
              memory: 448Mi
          # Meets the pod security standard `restricted`. There is no `runAsUser`, because OpenShift chooses the user.
          # Elsewhere, it is the user of the image.
          securityContext:
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
            allowPrivilegeEscalation: false
            # The node writes no files.
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
      containers:
        # The example application. Every 5 s, each pod prints which pod wrote last, and then writes its own name. To see
        # it, run `kubectl logs -l app.kubernetes.io/name=gossipcar-example -c app --prefix -f`.
        - name: app
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent
          command:
            - python
            - -c
            # It handles SIGTERM, because process 1 would ignore it otherwise. Then Gossipcar would have no time to hand
            # over its entries.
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
