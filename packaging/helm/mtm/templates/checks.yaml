{{- /* This file makes no object. It refuses what values.schema.json cannot judge: combinations of values, and changes of a running cluster. */}}
{{- $name := .Release.Name }}
{{- $nodes := int .Values.nodes }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "the release name %q becomes a host name: begin it with a letter, and use at most 40 letters, digits and hyphens" $name) }}
{{- end }}
{{- if not (regexMatch "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$" .Release.Namespace) }}
{{- fail (printf "the namespace %q becomes part of a host name: use at most 63 lower-case letters, digits and hyphens" .Release.Namespace) }}
{{- end }}
{{- if not .Values.image }}
{{- fail "the value image is required: build the image with \"make image\", push it to your registry, and pass --set image=NAME:TAG" }}
{{- end }}

{{- with include "mtm.storage" . | fromJson }}
{{- if gt (add .journal .work .wal .empty) (int64 .volume) }}
{{- fail (printf `a volume of %d MB cannot hold %d MB of journal, %d MB for transactions in progress, %d MB of WAL and %d MB of empty databases. Raise storage.size, or enlarge the claims of a running release. Or lower env.MTM_JOURNAL_RETENTION, settings.max_wal_size or settings.wal_keep_size` (int64 .volume) (int64 .journal) (int64 .work) (int64 .wal) (int64 .empty)) }}
{{- end }}
{{- end }}

{{- with .Values.certificates }}
{{- if ne (eq .source "secret") (not (empty .secretName)) }}
{{- fail "set both certificates.source=secret and certificates.secretName, or neither" }}
{{- end }}
{{- if and .issuerRef (ne .source "cert-manager") }}
{{- fail "certificates.issuerRef needs certificates.source=cert-manager" }}
{{- end }}
{{- end }}

{{- with .Values.backup }}
{{- if and (or .nodes $.Values.restore.from) (not .claimName) (not .secretName) }}
{{- fail "backup.nodes and restore.from need a repository: set backup.claimName or backup.secretName" }}
{{- end }}
{{- range .nodes }}
{{- if gt (int .) $nodes }}
{{- fail (printf "backup.nodes has node %d, but the cluster has %d nodes" (int .) $nodes) }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.restore }}
{{- if and .time (not .from) }}
{{- fail "restore.time needs restore.from, the stanza that has the backup" }}
{{- end }}
{{- if not (regexMatch `^(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?[+-]\d\d(:?\d\d)?)?$` .time) }}
{{- fail (printf "restore.time is %q: write it as YYYY-MM-DD 14:29:00+00, with the offset of its time zone" .time) }}
{{- end }}
{{- /* The nodes would keep their data, and Helm would report a restore that never happened. */}}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace (print $name "-nodes") | dig "data" "restore" "" }}
{{- if and .from (ne $installed (pick . "from" "time" | toJson)) (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-1" $name)) }}
{{- fail (printf `a restore needs new volumes, but the release %s has some. To keep their data, set restore.from and restore.time to "". To restore, choose another name for the release, or delete its data first:
  helm uninstall -n %s %[1]s
  kubectl delete -n %[2]s pvc -l app.kubernetes.io/instance=%[1]s` $name $.Release.Namespace) }}
{{- end }}
{{- end }}

{{- /* Kubernetes replaces the pods from the highest number down, and does not care whether a pod with a lower number is ready, or the referee. */}}
{{- $down := list }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print $name "-referee") }}
{{- if not (dig "status" "readyReplicas" 0 .) }}{{ $down = append $down (print $name "-referee-0") }}{{ end }}
{{- end }}
{{- $stopsReadyPod := false }}
{{- $replicas := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int | min $nodes | int }}
{{- range $id := untilStep 1 (int (add1 $replicas)) 1 }}
{{- $pod := printf "%s-%d" $name $id }}
{{- $ready := false }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if not $ready }}{{ $down = append $down $pod }}
{{- else if $down }}{{ $stopsReadyPod = or $stopsReadyPod (le (sub $replicas (add1 (len $down))) (div $replicas 2)) }}
{{- end }}
{{- end }}
{{- if and $stopsReadyPod (not .Values.allowOutage) }}
{{- fail (printf "not ready: %s. An upgrade now could stop a further node, and with it all commits. Wait until all pods are ready, or pass --set allowOutage=true" (join ", " $down)) }}
{{- end }}

{{- /* A node whose pod is merely removed still counts towards the majority. Its volume shows that it exists, also after helm uninstall. */}}
{{- range $id := untilStep 16 $nodes -1 }}
{{- $claim := printf "data-%s-%d" $name $id }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- if not .metadata.deletionTimestamp }}
{{- fail (printf `nodes=%d would stop node %d, which still has its volume. To keep the node, set nodes=%[2]d. To remove it, run these commands while the cluster runs, and then try again:
  kubectl exec -n %[3]s deploy/%[4]s-admin -- mtmctl drop-node %[2]d --yes
  kubectl delete -n %[3]s pvc %[5]s --wait=false` $nodes $id $.Release.Namespace $name $claim) }}
{{- end }}
{{- end }}
{{- end }}
