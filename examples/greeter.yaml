# The example in three pods. The sidecar and its three objects are those of docs/install/kubernetes.md, with a small map.
apiVersion: apps/v1
kind: Deployment
metadata: {name: greeter}
spec:
  replicas: 3
  selector: {matchLabels: {app: greeter}}
  template:
    metadata:
      labels:
        app: greeter
        gossipcar: greeter-peers # pods with this label share a map
    spec:
      terminationGracePeriodSeconds: 45 # for preStop, the running requests, and then 30 s for the sidecar
      securityContext:
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}] # for port 80 without root
      volumes:
        - {name: gossipcar-peers, secret: {secretName: gossipcar-peers}}
      containers:
        - name: greeter
          image: greeter:latest
          imagePullPolicy: IfNotPresent
          env: [{name: HOST, value: 0.0.0.0}] # it finds the sidecar at http://localhost:80
          ports: [{name: http, containerPort: 8000}]
          readinessProbe: {httpGet: {path: /online, port: http}, periodSeconds: 2}
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}} # the Service still sends requests to a stopping pod for a moment
      initContainers:
        - name: gossipcar
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent # or Kubernetes pulls `latest`, although you have built it locally
          restartPolicy: Always
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: CLIENT_PORT, value: "80"}
            - {name: MAX_STORE_BYTES, value: 4Mi} # enough for settings, presence and limits
            - {name: PEER_SECRET_FILE, value: /etc/gossipcar/secret}
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: SERVICE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['gossipcar']"}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: SERVICE_DNS_NAME, value: $(SERVICE).$(NAMESPACE).svc}
            - {name: READY_DNS_NAME, value: greeter-peers-ready.$(NAMESPACE).svc}
            - {name: CLUSTER_NAME, value: $(NAMESPACE)/$(SERVICE)}
          volumeMounts: [{name: gossipcar-peers, mountPath: /etc/gossipcar, readOnly: true}]
          ports: [{name: peers, containerPort: 46747}]
          startupProbe: {httpGet: {path: /readyz, port: 46747}, periodSeconds: 1, failureThreshold: 540}
          livenessProbe: {httpGet: {path: /healthz, port: 46747}, timeoutSeconds: 5}
          resources: {requests: {cpu: 50m, memory: 56Mi}, limits: {memory: 152Mi}}
          securityContext:
            runAsUser: 65532 # remove this line on OpenShift
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
apiVersion: v1
kind: Service
metadata: {name: greeter-peers} # the same as the label
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {gossipcar: greeter-peers}
  ports: [{name: peers, port: 46747}]
---
apiVersion: v1
kind: Service
metadata: {name: greeter-peers-ready} # lists only the ready pods
spec:
  clusterIP: None
  selector: {gossipcar: greeter-peers}
  ports: [{name: peers, port: 46747}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: greeter-peers}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # crashing pods don't block a drain; unsafe with WAIT_FOR_SUCCESSOR=off
  selector: {matchLabels: {app: greeter}}
---
apiVersion: v1
kind: Service
metadata: {name: greeter}
spec:
  selector: {app: greeter}
  ports: [{name: http, port: 8000}]
