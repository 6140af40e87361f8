{{- if include "mtm.hasReferee" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-referee
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  replicas: 1
  podManagementPolicy: Parallel # a corrected value then replaces a pod that cannot start
  serviceName: {{ .Release.Name }}-pods
  selector:
    matchLabels: {{- include "mtm.labels" . | nindent 6 }}
      app.kubernetes.io/component: referee
  # A referee may start empty, but must never start with outdated votes, which a volume of a removed referee would have.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  volumeClaimTemplates:
    - {{- include "mtm.claim" (list . "1Gi") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mtm.labels" . | nindent 8 }}
        app.kubernetes.io/component: referee
    spec:
      {{- include "mtm.pod" . | nindent 6 }}
      {{- include "mtm.antiAffinity" . | nindent 6 }}
      containers:
        - name: referee
          {{- include "mtm.container" . | nindent 10 }}
          args: [mtm-referee]
          env:
            - {{ include "mtm.clusterName" . }}
            - {name: PGDATA, value: /data/postgres}
          ports:
            - {name: peers, containerPort: 7433}
            - {name: metrics, containerPort: 8434}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 12}
          readinessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          resources: {requests: {cpu: 20m, memory: 64Mi}, limits: {cpu: "1", memory: 256Mi}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /etc/mtm/certs}
      volumes:
        - {{- include "mtm.certificates" (list . (list "referee")) | nindent 10 }}
{{- end }}
