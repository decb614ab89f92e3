{{- /* The pod template of the StatefulSet. Any change to it restarts all pods. */ -}}
{{- define "shardloom.pod" -}}
{{- $name := include "shardloom.name" . -}}
{{- $peers := printf "%s-nodes.%s.svc.%s" $name .Release.Namespace .Values.domain -}}
metadata:
  labels:
    {{- include "shardloom.labels" . | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Five seconds until no service sends calls here, ten until balancers know (timings.drain_ms), and ten for the node's end
  # (timings.shutdown_ms).
  terminationGracePeriodSeconds: 30
  automountServiceAccountToken: false
  # The variables for services would begin with SHARDLOOM_, as the node's own do.
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    # Otherwise each start would open the keys on the volume to the group.
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
    {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "shardloom.selector" $ | nindent 10 }}
    {{- end }}
  containers:
    - name: node
      image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - node
        - --data=/var/lib/shardloom/node
        - --secret-file=/etc/shardloom/secret
        - --expect=$(NODES)
        - --find=dns:{{ $peers }}
        # Every address, of IPv6 and of IPv4.
        - --http=[::]:7080
        - --peer=[::]:7081
        - --gossip=[::]:7082
        - --advertise-http=$(POD_NAME).{{ $peers }}:7080
        - --advertise-peer=$(POD_NAME).{{ $peers }}:7081
        - --advertise-gossip=$(POD_NAME).{{ $peers }}:7082
        {{- if .Values.tls.secret }}
        - --http-cert=/etc/shardloom-tls/tls.crt
        - --http-key=/etc/shardloom-tls/tls.key
        {{- else }}
        - --insecure-http
        {{- end }}
        {{- if .Values.nodeLabels }}
        - --config=/etc/shardloom-labels/$(POD_NAME).toml
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: NODES
          valueFrom:
            configMapKeyRef:
              name: {{ $name }}-count
              key: nodes
        # Kubernetes gives this label to pods from 1.35 on; before that the zone is empty.
        - name: SHARDLOOM_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        {{- with .Values.nodeLabels }}
        # A node reads its labels only at startup, so a change must restart the pods.
        - name: LABELS_CHECKSUM
          value: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- range $name, $value := .Values.env }}
        - name: {{ $name }}
          value: {{ $value | quote }}
        {{- end }}
      # The dashboard's TCP 7081 is not listed: Helm 3 and `kubectl apply` merge this list by number alone, and
      # would lose one of two entries with the same number.
      ports:
        - name: http
          containerPort: 7080
        - name: peer
          containerPort: 7081
          protocol: UDP
        - name: gossip
          containerPort: 7082
          protocol: UDP
      # Ready is a node that has a lease, and has compiled what is deployed.
      readinessProbe:
        httpGet:
          path: /readyz
          port: http
          scheme: {{ ternary "HTTPS" "HTTP" (ne .Values.tls.secret "") }}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 2
      # It answers from the start on, also while the node waits for others.
      livenessProbe:
        httpGet:
          path: /healthz
          port: http
          scheme: {{ ternary "HTTPS" "HTTP" (ne .Values.tls.secret "") }}
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # Why a node has ended is in the pod's status then. The chart reads there that it was removed.
      terminationMessagePolicy: FallbackToLogsOnError
      lifecycle:
        preStop:
          sleep:
            seconds: 5
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/shardloom
        - name: secret
          mountPath: /etc/shardloom
          readOnly: true
        {{- if .Values.tls.secret }}
        - name: tls
          mountPath: /etc/shardloom-tls
          readOnly: true
        {{- end }}
        {{- if .Values.nodeLabels }}
        - name: labels
          mountPath: /etc/shardloom-labels
          readOnly: true
        {{- end }}
  volumes:
    {{- if .Values.nodeLabels }}
    - name: labels
      configMap:
        name: {{ $name }}-labels
    {{- end }}
    - name: secret
      secret:
        secretName: {{ include "shardloom.secret" . }}
        defaultMode: 0440
        items:
          - key: secret
            path: secret
    {{- if .Values.tls.secret }}
    - name: tls
      secret:
        secretName: {{ .Values.tls.secret }}
        defaultMode: 0440
    {{- end }}
{{- end -}}
