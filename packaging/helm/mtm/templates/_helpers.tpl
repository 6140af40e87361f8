{{/* mtm.labels are the labels of every object of the release. */}}
{{- define "mtm.labels" -}}
app.kubernetes.io/name: mtm
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* mtm.voters selects the pods that make up the majority: the nodes and the referee. */}}
{{- define "mtm.voters" -}}
matchLabels: {{- include "mtm.labels" . | nindent 2 }}
matchExpressions: [{key: app.kubernetes.io/component, operator: In, values: [node, referee]}]
{{- end }}

{{/* mtm.hasReferee is empty unless the cluster has a referee. */}}
{{- define "mtm.hasReferee" }}{{ if eq (int .Values.nodes) 2 }}true{{ end }}{{ end }}

{{/* mtm.domain is the DNS domain in which each node and the referee have a name, also while they are not ready. */}}
{{- define "mtm.domain" }}{{ .Release.Name }}-pods.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}{{ end }}

{{/* mtm.nodeList is the value of MTM_NODES. Node N runs in the pod RELEASE-N. */}}
{{- define "mtm.nodeList" }}
{{- range $id := untilStep 1 (int (add1 .Values.nodes)) 1 }}{{ $id }}={{ $.Release.Name }}-{{ $id }}.{{ include "mtm.domain" $ }}:7433 {{ end }}
{{- end }}

{{/* mtm.text is a scalar value as a word that Kubernetes leaves unchanged. Helm would print a large number with an exponent. */}}
{{- define "mtm.text" }}{{ ternary . (toJson .) (kindIs "string" .) | replace "$" "$$" }}{{ end }}

{{/* mtm.passwordSecret is the name of the Secret with the superuser's password. */}}
{{- define "mtm.passwordSecret" }}{{ .Values.passwordSecret | default (print .Release.Name "-password") }}{{ end }}

{{/* mtm.password is the source of a variable with the superuser's password. */}}
{{- define "mtm.password" -}}
{secretKeyRef: {name: {{ include "mtm.passwordSecret" . | quote }}, key: password}}
{{- end }}

{{/* mtm.pod is what the specs of all pods have in common. It meets the Pod Security Standard "restricted". */}}
{{- define "mtm.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* mtm.container is what all containers have in common. */}}
{{- define "mtm.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* mtm.antiAffinity keeps the nodes and the referee apart. */}}
{{- define "mtm.antiAffinity" -}}
{{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (include "mtm.voters" . | fromYaml) -}}
affinity:
  podAntiAffinity:
    {{- if eq .Values.antiAffinity "required" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
    {{- end }}
{{- end }}

{{/* mtm.claim is the template of the volume "data". Its argument is a list of the root context and the size. */}}
{{- define "mtm.claim" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ last . | quote }}}}
  {{- with (first .).Values.storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}

{{/*
mtm.certificates is the volume "certs", with the authority's certificate, and the certificates and keys of some names only. Its argument is a
list of the root context and those names. The first name's certificate must exist before the pod starts; the others appear when they are made.
*/}}
{{- define "mtm.certificates" -}}
{{- $root := first . -}}
name: certs
projected:
  defaultMode: 0440
  sources:
    {{- range $i, $name := last . }}
    {{- $given := $root.Values.certificates.secretName }}
    {{- $stem := ternary "tls" $name (empty $given) }}
    - secret:
        name: {{ $given | default (print $root.Release.Name "-cert-" $name) | quote }}
        optional: {{ gt $i 0 }}
        items: [{key: {{ $stem }}.crt, path: {{ $name }}.crt}, {key: {{ $stem }}.key, path: {{ $name }}.key}{{ if eq $i 0 }}, {key: ca.crt, path: ca.crt}{{ end }}]
    {{- end }}
{{- end }}

{{/*
mtm.keyCopier is a container that copies its node's certificate and key from the volume "certs" to the volume "own-key", the only one of the two
that PostgreSQL and mtmd see. The pods of a StatefulSet share one template, so "certs" must have the keys of all nodes, and a mount with subPath
would never show a renewed one. The argument is a list of the root context and "once" or "always".
*/}}
{{- define "mtm.keyCopier" -}}
{{ include "mtm.container" (first .) }}
command: [tini, --, sh, -c, {{ (first .).Files.Get "copy-key.sh" | replace "$" "$$" | quote }}, copy-key, {{ last . }}, /all, /own]
env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
volumeMounts:
  - {name: certs, mountPath: /all}
  - {name: own-key, mountPath: /own}
{{- end }}

{{/* mtm.clusterName sets the cluster's name. Certificates from mtmctl have that name in them, which then applies. */}}
{{- define "mtm.clusterName" -}}
{name: MTM_CLUSTER, value: {{ ternary .Release.Name "" (empty .Values.certificates.secretName) | quote }}}
{{- end }}
