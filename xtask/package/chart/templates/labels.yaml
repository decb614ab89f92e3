{{- if .Values.nodeLabels -}}
{{- $name := include "shardloom.name" . -}}
# All pods share one template, so each reads its labels from the file with its name. There is a file for each of the
# 50 possible pods, so that a pod added by `kubectl scale` can start.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-labels
  labels:
    {{- include "shardloom.labels" . | nindent 4 }}
data:
  {{- range $ordinal := until 50 }}
  {{- $labels := dict }}
  {{- range $group := $.Values.nodeLabels }}
    {{- range $group.ordinals }}
      {{- if eq (int .) $ordinal }}
        {{- $labels = mergeOverwrite $labels $group.labels }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{ $name }}-{{ $ordinal }}.toml: |
    [placement.labels]
    {{- range $key, $value := $labels }}
    {{ toJson $key }} = {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- end }}
