{{- /* With --reuse-values, a release of a chart that had no backup values has none. */ -}}
{{- $backup := .Values.backup | default dict }}
{{- if $backup.url }}
{{- $name := include "shardloom.name" . }}
{{- $server := printf "%s://%s.%s.svc.%s:7080" (ternary "https" "http" (ne .Values.tls.secret "")) $name .Release.Namespace .Values.domain }}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has at most 52 characters.
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  labels:
    {{- include "shardloom.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          # These differ from the nodes' labels, so the services and the disruption budget ignore this pod.
          labels:
            app.kubernetes.io/name: shardloom-backup
            app.kubernetes.io/instance: {{ .Release.Name }}
        spec:
          restartPolicy: Never
          {{- with $backup.serviceAccount }}
          serviceAccountName: {{ . }}
          {{- end }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.nodeSelector }}
          nodeSelector:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          containers:
            - name: backup
              image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args:
                - backup
                - {{ quote $backup.url }}
                - {{ printf "--server=%s" ($backup.server | default $server) | quote }}
                {{- with $backup.keep }}
                - --keep={{ int . }}
                {{- end }}
                {{- with $backup.keepFor }}
                - --keep-for={{ . }}
                {{- end }}
                {{- if not .Values.tls.secret }}
                - --plain-http
                {{- else if $backup.caKey }}
                - --ca-cert=/etc/shardloom-tls/ca.crt
                {{- end }}
              envFrom:
                - secretRef:
                    name: {{ required "backup.secret must name a Secret with SHARDLOOM_ADMIN_TOKEN and the bucket's keys" $backup.secret }}
              {{- with $backup.env }}
              env:
                {{- range $name, $value := . }}
                - name: {{ $name }}
                  value: {{ $value | quote }}
                {{- end }}
              {{- end }}
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              {{- with $backup.resources }}
              resources:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - name: tmp
                  mountPath: /tmp
                {{- if and .Values.tls.secret $backup.caKey }}
                - name: tls
                  mountPath: /etc/shardloom-tls
                  readOnly: true
                {{- end }}
          volumes:
            - name: tmp
              emptyDir: {}
            {{- if and .Values.tls.secret $backup.caKey }}
            - name: tls
              secret:
                secretName: {{ .Values.tls.secret }}
                items:
                  - key: {{ $backup.caKey }}
                    path: ca.crt
            {{- end }}
{{- end }}
