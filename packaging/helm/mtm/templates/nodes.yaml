{{- /* Nothing in the pods' template depends on the number of nodes above two, so adding a node restarts no other. */}}
{{- $storage := include "mtm.storage" . | fromJson }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "mtm.labels" . | nindent 4 }}
data:
  nodes: {{ include "mtm.nodeList" . | quote }}
  restore: {{ pick .Values.restore "from" "time" | toJson | quote }} # for checks.yaml
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.nodes }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel # no node becomes ready without a majority
  serviceName: {{ .Release.Name }}-pods
  selector:
    matchLabels: {{- include "mtm.labels" . | nindent 6 }}
      app.kubernetes.io/component: node
  volumeClaimTemplates:
    - {{- include "mtm.claim" (list . .Values.storage.size) | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mtm.labels" . | nindent 8 }}
        app.kubernetes.io/component: node
      annotations: {kubectl.kubernetes.io/default-container: node}
    spec:
      {{- include "mtm.pod" . | nindent 6 }}
      {{- include "mtm.antiAffinity" . | nindent 6 }}
      terminationGracePeriodSeconds: 120
      initContainers:
        - name: own-key
          {{- include "mtm.keyCopier" (list . "once") | nindent 10 }}
          resources: {{ toJson .Values.resources }} # a pod needs the larger of this and its containers' sum
      containers:
        - name: node
          {{- include "mtm.container" . | nindent 10 }}
          args:
            - postgres
            {{- range $name, $value := merge $storage.settings .Values.settings }}
            - -c
            - {{ print $name "=" (include "mtm.text" $value) | quote }}
            {{- end }}
          env:
            - {{ include "mtm.clusterName" . }}
            - {name: MTM_NODES_FILE, value: /etc/mtm/nodes/nodes}
            - {name: MTM_ROUTE, value: {{ quote .Values.route }}}
            - {name: MTM_LEADER_LISTEN, value: ":5433"}
            - {name: MTM_VOLUME, value: /data}
            - {name: PGDATA, value: /data/postgres}
            - {name: PGDATABASE, value: {{ include "mtm.text" .Values.database | quote }}}
            - {name: POSTGRES_DB, value: {{ include "mtm.text" .Values.database | quote }}}
            - {name: POSTGRES_INITDB_ARGS, value: {{ include "mtm.text" .Values.initdbArgs | quote }}}
            - {name: POSTGRES_PASSWORD, valueFrom: {{ include "mtm.password" . }}}
            {{- if include "mtm.hasReferee" . }}
            - {name: MTM_REFEREE, value: {{ printf "%s-referee-0.%s:7433" .Release.Name (include "mtm.domain" .) | quote }}}
            {{- end }}
            {{- if .Values.monitoring.podMonitor }}
            - {name: MTM_HTTP_LISTEN, value: ":8433"}
            {{- end }}
            {{- with .Values.backup.nodes }}
            - {name: MTM_BACKUP_NODES, value: {{ join " " . | quote }}}
            - {name: MTM_BACKUP_EVERY, value: {{ quote $.Values.backup.every }}}
            {{- end }}
            {{- with .Values.restore.from }}
            - {name: MTM_RESTORE_FROM, value: {{ include "mtm.text" . | quote }}}
            - {name: MTM_RESTORE_TIME, value: {{ include "mtm.text" $.Values.restore.time | quote }}}
            - {name: MTM_RESTORE_OPTIONS, value: {{ include "mtm.text" ($.Values.restore.options | default "") | quote }}}
            {{- end }}
            {{- range $name, $value := merge $storage.env .Values.env }}
            - {name: {{ quote $name }}, value: {{ include "mtm.text" $value | quote }}}
            {{- end }}
          {{- with .Values.backup.secretName }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: leader, containerPort: 5433}
            - {name: peers, containerPort: 7433}
            - {name: metrics, containerPort: 8433}
            - {name: health, containerPort: 8434}
          # The first start waits for all other nodes, and may restore a backup, so it gets a week.
          startupProbe: {httpGet: {path: /livez, port: health}, periodSeconds: 2, failureThreshold: 302400}
          livenessProbe: {httpGet: {path: /livez, port: health}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 12}
          readinessProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          # The services need a moment to stop sending new clients to a pod that is being deleted.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: own-key, mountPath: /etc/mtm/certs, readOnly: true}
            - {name: nodes, mountPath: /etc/mtm/nodes}
            - {name: socket, mountPath: /var/run/postgresql}
            - {name: tmp, mountPath: /tmp}
            - {name: shm, mountPath: /dev/shm}
            {{- if .Values.backup.claimName }}
            - {name: backup, mountPath: /var/lib/pgbackrest}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        - name: renew-key
          {{- include "mtm.keyCopier" (list . "always") | nindent 10 }}
          resources: {requests: &small {cpu: 20m, memory: 32Mi}, limits: *small} # equal, or no pod could be of the class Guaranteed
      volumes:
        {{- $names := list }}
        {{- range untilStep 1 17 1 }}{{ $names = append $names (printf "node-%d" .) }}{{ end }}
        - {{- include "mtm.certificates" (list . $names) | nindent 10 }}
        - {name: own-key, emptyDir: {medium: Memory}}
        - {name: nodes, configMap: {name: {{ .Release.Name }}-nodes}}
        - {name: socket, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        - {name: shm, emptyDir: {medium: Memory}} # parallel queries need more than the usual 64 MB
        {{- with .Values.backup.claimName }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {{- include "mtm.voters" . | nindent 4 }}
