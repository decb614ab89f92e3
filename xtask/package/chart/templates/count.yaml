# How many nodes must meet before they make a cluster. A pod reads it when it starts. In the pods' own template, each
# change of the number would restart them all.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "shardloom.name" . }}-count
  labels:
    {{- include "shardloom.labels" . | nindent 4 }}
data:
  nodes: {{ .Values.nodes | quote }}
