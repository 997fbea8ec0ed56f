# Added to each pod. k8s-deploy.yaml has the reasons for these lines, and leaves out those that are defaults.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template: &template
    metadata:
      labels:
        gossipcar: sidecar
      annotations:
        sidecar.istio.io/nativeSidecar: "true"
        gossipcar-service: gossipcar-peers # see names.yaml
    spec:
      initContainers:
        - name: gossipcar
          image: gossipcar:latest
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: GOSSIPCAR_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['gossipcar-service']
            # Has a `value`, so that a patch can replace it.
            - name: MY_SERVICE_NAME
              value: $(GOSSIPCAR_SERVICE)
            - name: MY_POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SERVICE_DNS_NAME
              value: $(MY_SERVICE_NAME).$(MY_POD_NAMESPACE).svc
            - name: CLUSTER_NAME
              value: $(MY_POD_NAMESPACE)/$(MY_SERVICE_NAME)
            - name: MY_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: MY_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # With the default policy and no ready Service, a node whose Service lists no pod starts with an empty map.
            # With this line, a Service that is missing or selects no pod stalls the rollout. `ready-service` removes it.
            - name: BOOTSTRAP_POLICY
              value: strict
            - name: CLIENT_PORT
              value: "80"
            - name: MAX_STORE_BYTES
              value: "67108864"
          ports:
            - name: peers
              containerPort: 46747
              protocol: TCP
          startupProbe:
            httpGet:
              path: /readyz
              port: peers
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 540
          readinessProbe:
            httpGet:
              path: /readyz
              port: peers
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet:
              path: /healthz
              port: peers
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests:
              cpu: 50m
              memory: 192Mi
            limits:
              memory: 448Mi
          securityContext:
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
  jobTemplate:
    spec:
      template: *template
