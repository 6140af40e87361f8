{{- /* The password and the authority are made once, and outlive the release as its volumes do. Every upgrade reads them back. */}}
{{- if not .Values.passwordSecret }}
{{- $name := include "mtm.passwordSecret" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  password: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "password" (randAlphaNum 32 | b64enc) | quote }}
{{- end }}

{{- $identities := list "admin" }}
{{- range untilStep 1 (int (add1 .Values.nodes)) 1 }}{{ $identities = append $identities (printf "node-%d" .) }}{{ end }}
{{- if include "mtm.hasReferee" . }}{{ $identities = append $identities "referee" }}{{ end }}

{{- if eq .Values.certificates.source "chart" }}
{{- $days := 3650 }}
{{- $caName := print .Release.Name "-ca" }}
{{- $ca := genCAWithKey "mtm CA" $days (genPrivateKey "ecdsa") }}
{{- with (lookup "v1" "Secret" .Release.Namespace $caName).data }}{{ $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}{{ end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $caName }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data: {tls.crt: {{ b64enc $ca.Cert }}, tls.key: {{ b64enc $ca.Key }}}
{{- range $identities }}
{{- $name := print $.Release.Name "-cert-" . }}
{{- $data := (lookup "v1" "Secret" $.Release.Namespace $name).data | default dict }}
{{- if ne (get $data "ca.crt") (b64enc $ca.Cert) }}
{{- $new := genSignedCertWithKey . nil (list .) $days $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "mtm.labels" $ | nindent 4 }}
data: {{ toJson $data }}
{{- end }}
{{- end }}

{{- if eq .Values.certificates.source "cert-manager" }}
{{- $caName := print .Release.Name "-ca" }}
{{- if not .Values.certificates.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ .Release.Name }}-self-signed
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $caName }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec:
  secretName: {{ $caName }}
  issuerRef: {name: {{ .Release.Name }}-self-signed}
  isCA: true
  commonName: mtm CA
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never} # the nodes would not trust certificates that a new key has signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $caName }}
  labels: {{- include "mtm.labels" . | nindent 4 }}
spec: {ca: {secretName: {{ $caName }}}}
{{- end }}
{{- range $identities }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name }}-cert-{{ . }}
  labels: {{- include "mtm.labels" $ | nindent 4 }}
spec:
  secretName: {{ $.Release.Name }}-cert-{{ . }}
  issuerRef: {{ $.Values.certificates.issuerRef | default (dict "name" $caName) | toJson }}
  commonName: {{ . }}
  dnsNames: [{{ . }}]
  usages: [digital signature, server auth, client auth]
  duration: 8760h # renewed four months before its end, long before mtm warns of the end
  privateKey: {algorithm: ECDSA}
{{- end }}
{{- end }}
