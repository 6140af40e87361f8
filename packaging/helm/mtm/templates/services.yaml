{{- /* Every node relays the sessions on its port "leader" to the elected leader, so the second service needs no label that follows elections. */}}
{{- range $suffix, $port := dict "" "postgres" "-leader" "leader" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ print $.Release.Name $suffix | quote }}
  labels: {{- include "mtm.labels" $ | nindent 4 }}
spec:
  selector: {{- include "mtm.labels" $ | nindent 4 }}
    app.kubernetes.io/component: node
  ports: [{name: postgres, port: 5432, targetPort: {{ $port }}}]
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-pods
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node becomes ready only after the other nodes have reached it
  selector: {{- include "mtm.labels" . | nindent 4 }}
  ports: [{name: peers, port: 7433}]
