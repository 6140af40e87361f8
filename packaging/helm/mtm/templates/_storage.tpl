{{/* How a node's volume is shared among the journal, the WAL and the data. All sizes are whole MiB, which PostgreSQL and mtmd write as MB. */}}

{{/* mtm.sizeIn is a size. Its argument is a list of the value's name, its text, and the bytes of each unit that the text may end with. */}}
{{- define "mtm.sizeIn" }}
{{- $text := index . 1 | trim | trimPrefix "+" }}
{{- $number := regexFind `^(\d+\.?\d*|\.\d+)` $text }}
{{- $bytes := get (last .) (trimPrefix $number $text | trim) }}
{{- if not (and $number $bytes) }}
{{- fail (printf "%s is %q: write it as a number and a unit of size" (first .) $text) }}
{{- end }}
{{- divf (mulf $number $bytes) 1048576 | int64 }}
{{- end }}

{{/* mtm.quantity is a size as Kubernetes writes it. Its argument is a list of the value's name and its text. */}}
{{- define "mtm.quantity" }}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 }}
{{- include "mtm.sizeIn" (append . $units) }}
{{- end }}

{{/* mtm.settingSize is a size as PostgreSQL or mtmd reads it. Its argument is a list of the value's name and the value. */}}
{{- define "mtm.settingSize" }}
{{- $units := dict "" 0x100000 "b" 1 }}
{{- range $letter, $bytes := dict "k" 0x400 "m" 0x100000 "g" 0x40000000 "t" 0x10000000000 }}
{{- range list "" "b" "i" "ib" }}{{ $_ := set $units (print $letter .) $bytes }}{{ end }}
{{- end }}
{{- include "mtm.sizeIn" (list (first .) (include "mtm.text" (last .) | lower) $units) }}
{{- end }}

{{/* mtm.volumeSize is the size of the smallest node's volume. storage.size cannot change, but the claims that were made from it can be enlarged. */}}
{{- define "mtm.volumeSize" }}
{{- $smallest := 0 }}
{{- range $id := untilStep 1 (int (add1 .Values.nodes)) 1 }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $.Release.Name $id) }}
{{- $size := include "mtm.quantity" (list "storage.size" (dig "spec" "resources" "requests" "storage" $.Values.storage.size $claim)) | int64 }}
{{- $smallest = ternary $size (min $size $smallest) (eq $id 1) }}
{{- end }}
{{- $smallest }}
{{- end }}

{{/*
mtm.storage is JSON with the volume's size and its shares:

  journal   journal_retention
  wal       the larger of max_wal_size and wal_keep_size
  work      what the journal holds beyond its retention, and the spill files of transactions in progress
  empty     empty databases, and the disk's reserve

It also has the defaults that the nodes need for that, in env and settings. PostgreSQL's own max_wal_size stays if it fits, because a value on the
command line cannot be changed by mtmctl config.
*/}}
{{- define "mtm.storage" }}
{{- $volume := include "mtm.volumeSize" . | int64 }}
{{- $plan := dict "volume" $volume "journal" (min 16384 (div $volume 4)) "work" (min 3072 (div $volume 4)) "empty" 256 "env" dict "settings" dict }}
{{- if hasKey .Values.env "MTM_JOURNAL_RETENTION" }}
{{- $_ := set $plan "journal" (include "mtm.settingSize" (list "env.MTM_JOURNAL_RETENTION" .Values.env.MTM_JOURNAL_RETENTION) | int64) }}
{{- else }}
{{- $_ := set $plan.env "MTM_JOURNAL_RETENTION" (printf "%dMB" $plan.journal) }}
{{- end }}

{{- $given := dict }}
{{- range $name, $value := .Values.settings }}
{{- if has (lower $name) (list "max_wal_size" "wal_keep_size") }}
{{- $_ := set $given (lower $name) (include "mtm.settingSize" (list (print "settings." $name) $value) | int64) }}
{{- end }}
{{- end }}
{{- $wal := min 1024 (div $volume 8) }}
{{- if and (lt $wal 1024) (not (hasKey $given "max_wal_size")) }}
{{- $_ := set $plan.settings "max_wal_size" (printf "%dMB" $wal) }}
{{- end }}
{{- set $plan "wal" (max (dig "max_wal_size" $wal $given) (dig "wal_keep_size" 0 $given)) | toJson }}
{{- end }}
