{{- /* The operator runs mtmctl and psql in this pod. It is the only pod that has the operator's certificate. */}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-admin
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  strategy: {type: Recreate} # so that kubectl exec never picks a pod with an older list of nodes
  selector:
    matchLabels: {{- include "mtm.labels" . | nindent 6 }}
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels: {{- include "mtm.labels" . | nindent 8 }}
        app.kubernetes.io/component: admin
    spec:
      {{- include "mtm.pod" . | nindent 6 }}
      containers:
        - name: admin
          {{- include "mtm.container" . | nindent 10 }}
          args: [sleep, infinity]
          env:
            - {name: MTM_NODES, value: {{ include "mtm.nodeList" . | quote }}}
            - {name: PGHOST, value: {{ .Release.Name | quote }}}
            - {name: PGUSER, value: postgres}
            - {name: PGDATABASE, value: {{ include "mtm.text" .Values.database | quote }}}
            - {name: PGPASSWORD, valueFrom: {{ include "mtm.password" . }}}
            - {name: HOME, value: /tmp}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: "1", memory: 1Gi}}
          volumeMounts:
            - {name: certs, mountPath: /etc/mtm/certs}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {{- include "mtm.certificates" (list . (list "admin")) | nindent 10 }}
        - {name: tmp, emptyDir: {}}
