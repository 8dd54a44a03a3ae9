{{/* Parts that the site, programs and pairs share. A dict's `root` is the chart's context. */}}

{{- define "outlive.image" -}}
{{ required "set `image` to Outlive's image, which `cargo xtask dist` makes" .Values.image | quote }}
{{- end }}

{{/*
The names of the site's pods and of their Services. Without a domain, a pod's own name resolves
to its address, by which a manager finds itself in the list.
*/}}
{{- define "outlive.hosts" -}}
{{ .Release.Name }}-0 {{ .Release.Name }}-1 {{ .Release.Name }}-2
{{- end }}

{{/* Takes root and name. They select the pods of one workload. */}}
{{- define "outlive.labels" -}}
app.kubernetes.io/name: {{ quote .name }}
app.kubernetes.io/instance: {{ quote .root.Release.Name }}
{{- end }}

{{/*
Takes root, name and values. Puts the pods of one workload on different nodes, and if possible in
different zones.
*/}}
{{- define "outlive.placement" -}}
imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
nodeSelector: {{ toJson (.values.nodeSelector | default dict) }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "outlive.labels" . | nindent 12 }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {{- include "outlive.labels" . | nindent 14 }}
{{- end }}

{{/* Takes the values of pods without data. A lost one is replaced without the usual 5 minutes. */}}
{{- define "outlive.tolerations" -}}
{{- range list "unreachable" "not-ready" }}
- {key: node.kubernetes.io/{{ . }}, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
{{- end }}
{{- range .tolerations }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes root and name. A drain of nodes takes one pod at a time, once the others are ready. */}}
{{- define "outlive.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "outlive.labels" . | nindent 6 }}
{{- end }}

{{/* Takes the port of --health. Readiness paces rollouts and drains, and routes no client. */}}
{{- define "outlive.probes" -}}
readinessProbe:
  httpGet: {path: /ready, port: {{ . }}}
  periodSeconds: 2
  timeoutSeconds: 2
livenessProbe:
  httpGet: {path: /live, port: {{ . }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- end }}

{{/* The security context of a pod that runs only Outlive's image. */}}
{{- define "outlive.account" -}}
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
{{- end }}

{{/* The security context of a container that needs no privilege. */}}
{{- define "outlive.restricted" -}}
runAsNonRoot: true
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Takes a volume's name and a Secret's. Outlive refuses keys that every user can read. */}}
{{- define "outlive.secretVolume" -}}
- name: {{ first . }}
  secret: {secretName: {{ last . | quote }}, defaultMode: 256} # 0400
{{- end }}
