{{/*
What programs and key-value pairs have in common: two pods, of which the region's owner serves.
Each template takes root, name, values and port.
*/}}

{{/* The Deployment, up to the fields of its pod's spec that differ. */}}
{{- define "outlive.pair.deployment" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ quote .name }}
spec:
  replicas: 2
  # A third pod would need a third node that is free.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {{- include "outlive.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "outlive.labels" . | nindent 8 }}
    spec:
      {{- include "outlive.placement" . | nindent 6 }}
      serviceAccountName: {{ quote .name }}
      # Variables such as REDIS_PORT=tcp://... would confuse programs.
      enableServiceLinks: false
      tolerations: {{- include "outlive.tolerations" .values | trim | nindent 8 }}
{{- end }}

{{- define "outlive.pair.env" -}}
- {name: OUTLIVE_CONTEXT, value: /outlive/identity/context.json}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- end }}

{{- define "outlive.pair.resources" -}}
{{ .values.resources | default (dict "requests" (dict "cpu" "100m")) | toJson }}
{{- end }}

{{/* Everything but the Deployment. Also takes `region`, the arguments that create the region. */}}
{{- define "outlive.pair.objects" -}}
# A dead node's pods stay ready for most of a minute, so a selector would send clients there.
# Instead, the region's owner writes its own address into the EndpointSlice.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .name }}
spec:
  ipFamilies: [IPv4]
  ports: [{name: main, port: {{ .port }}}]
---
# Without the field `endpoints`, so that an upgrade leaves it alone.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: {{ quote .name }}
  labels:
    kubernetes.io/service-name: {{ quote .name }}
    endpointslice.kubernetes.io/managed-by: outlive
addressType: IPv4
ports: [{name: main, port: {{ .port }}, protocol: TCP}]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote .name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ quote .name }}
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [{{ quote .name }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ quote .name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ quote .name }}, namespace: {{ quote .root.Release.Namespace }}}
---
{{ include "outlive.budget" . }}
---
# Only an administrator creates regions, and the pair's pods must not have that key. A Job cannot be
# changed, so each revision has its own.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .name }}-region-{{ .root.Release.Revision }}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
      nodeSelector: {{ toJson .root.Values.site.nodeSelector }}
      tolerations: {{ toJson .root.Values.site.tolerations }}
      securityContext: {{- include "outlive.account" . | nindent 8 }}
      containers:
        - name: create
          image: {{ include "outlive.image" .root }}
          args:
            - region
            - create
            - {{ quote .name }}
            - --if-missing
            - --copies=2
            - --owner=pair/{{ .name }}
            - --context=/administrator/context.json
            - --retry-for=10m
            {{- range .region }}
            - {{ quote . }}
            {{- end }}
          securityContext: {{- include "outlive.restricted" . | nindent 12 }}
          volumeMounts: [{name: administrator, mountPath: /administrator}]
      volumes:
        {{- include "outlive.secretVolume" (list "administrator" (print .root.Release.Name "-administrator")) | nindent 8 }}
{{- end }}
