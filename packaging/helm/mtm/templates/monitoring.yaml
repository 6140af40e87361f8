{{- $labels := merge (include "mtm.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{ toJson $labels }}
spec:
  selector: {{- include "mtm.voters" . | nindent 4 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {action: replace, targetLabel: job, replacement: mtm} # the job that the alert rules and the dashboard expect
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]} # a pod keeps its name, but not its address
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{ toJson $labels }}
spec: {{- .Files.Get "mtm-alerts.yml" | nindent 2 }}
{{- end }}
