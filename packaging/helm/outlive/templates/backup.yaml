{{- if (.Values.backup).to }}
{{- $values := .Values.backup }}
{{- $backup := dict "root" . "name" (print .Release.Name "-backup") "values" $values }}
{{- $key := required "set backup.keySecret to a Secret whose `key` encrypts the backup" $values.keySecret }}
{{- $lasts := contains "://" $values.to }}
{{- range $values.volumeMounts }}
{{- $lasts = or $lasts (hasPrefix (print (clean .mountPath) "/") (print (clean $values.to) "/")) }}
{{- end }}
{{- if not $lasts }}
{{- fail "backup.to: this folder would vanish with the pod, so put it into one of backup.volumeMounts" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ quote $backup.name }}
spec:
  # If a lost node's pod returns beside its replacement, the store lets only one of them write.
  replicas: 1
  strategy: {type: Recreate}
  # A pod whose place, credentials or key are refused ends sooner than this.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "outlive.labels" $backup | nindent 6 }}
  template:
    metadata:
      labels: {{- include "outlive.labels" $backup | nindent 8 }}
    spec:
      {{- include "outlive.placement" $backup | nindent 6 }}
      tolerations: {{- include "outlive.tolerations" $values | trim | nindent 8 }}
      {{- with $values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The status knows a backup in a folder by its host's name, which must outlast the pod.
      hostname: {{ quote $backup.name }}
      securityContext: {{- include "outlive.account" . | nindent 8 }}
      containers:
        - name: backup
          image: {{ include "outlive.image" . }}
          args:
            - backup
            - --all
            - --follow
            - {{ print "--to=" $values.to | quote }}
            {{- with $values.keepFor }}
            - --keep-for={{ . }}
            {{- end }}
            {{- range $values.options }}
            - {{ quote . }}
            {{- end }}
          # Commands under `kubectl exec` get these, too.
          env:
            - {name: OUTLIVE_CONTEXT, value: /outlive/identity/context.json}
            - {name: OUTLIVE_BACKUP_KEY_FILE, value: /outlive/key/key}
            {{- range $values.env }}
            - {{ toJson . }}
            {{- end }}
          envFrom: {{ toJson ($values.envFrom | default list) }}
          resources: {{ toJson ($values.resources | default dict) }}
          securityContext: {{- include "outlive.restricted" . | nindent 12 }}
          volumeMounts:
            - {name: outlive-identity, mountPath: /outlive/identity}
            - {name: outlive-key, mountPath: /outlive/key}
            - {name: outlive-temporary, mountPath: /tmp}
            {{- range $values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "outlive.secretVolume" (list "outlive-identity" (print .Release.Name "-administrator")) | nindent 8 }}
        {{- include "outlive.secretVolume" (list "outlive-key" $key) | nindent 8 }}
        - {name: outlive-temporary, emptyDir: {}}
        {{- range $values.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
