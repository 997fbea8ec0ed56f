apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template: &template
    metadata:
      annotations:
        gossipcar-ready-service: gossipcar-ready # see names.yaml
    spec:
      initContainers:
        - name: gossipcar
          env:
            - name: MY_POD_NAMESPACE # moves it before its use
            - name: GOSSIPCAR_READY_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['gossipcar-ready-service']
            - name: READY_DNS_NAME
              value: $(GOSSIPCAR_READY_SERVICE).$(MY_POD_NAMESPACE).svc
            - name: BOOTSTRAP_POLICY # with READY_DNS_NAME, the default is as strict as the value of `sidecar`
              $patch: delete
  jobTemplate:
    spec:
      template: *template
