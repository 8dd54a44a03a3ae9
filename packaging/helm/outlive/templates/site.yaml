{{- $name := .Release.Name }}
{{- $site := dict "root" . "name" $name "values" .Values.site }}
{{- range include "outlive.hosts" . | splitList " " }}
---
# An address that outlasts the pod. With a headless Service, name servers would repeat a replaced
# pod's address, or that it has none, for 30 s.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote . }}
spec:
  ipFamilies: [IPv4]
  # Units and managers become ready only after they have found one another.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ quote . }}}
  ports:
    - {name: control, port: 7780}
    - {name: data, port: 7781}
    - {name: admin, port: 7782}
{{- end }}
---
{{ include "outlive.budget" $site }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
spec:
  replicas: 3
  serviceName: {{ quote $name }}
  # No pod becomes ready alone. Rollouts still replace one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "outlive.labels" $site | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: volume
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.site.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.site.volumeSize }}}
  template:
    metadata:
      labels: {{- include "outlive.labels" $site | nindent 8 }}
      annotations: {kubectl.kubernetes.io/default-container: manager}
    spec:
      {{- include "outlive.placement" $site | nindent 6 }}
      tolerations: {{ toJson .Values.site.tolerations }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A unit waits up to 60 s for mirrored regions that still need it.
      terminationGracePeriodSeconds: 70
      securityContext: {{- include "outlive.account" . | nindent 8 }}
      containers:
        - name: unit
          image: {{ include "outlive.image" . }}
          args:
            - unit
            - --trust=/trust
            - --media=file:/volume/unit.media,size={{ .Values.site.mediumSize }}
            - --audit-log=/volume/audit.unit.jsonl
            - --data=0.0.0.0:7781
            - --advertise-data=$(POD_NAME):7781
            - --admin=0.0.0.0:7782
            - --health=0.0.0.0:7784
            {{- range .Values.site.unitOptions }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes 1.35 and later copy this label from the node. Without it, this is empty.
            - name: OUTLIVE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          resources: {{ toJson .Values.site.unitResources }}
          securityContext: {{- include "outlive.restricted" . | nindent 12 }}
          {{- include "outlive.probes" 7784 | nindent 10 }}
          volumeMounts:
            - {name: unit, mountPath: /trust}
            - {name: volume, mountPath: /volume}
        - name: manager
          image: {{ include "outlive.image" . }}
          args:
            - manager
            - --trust=/trust
            - --audit-log=/volume/audit.jsonl
            - --control=0.0.0.0:7780
            - --health=0.0.0.0:7785
            {{- range include "outlive.hosts" . | splitList " " }}
            - --unit={{ . }}:7782
            - --manager={{ . }}:7780
            {{- end }}
            {{- range .Values.site.managerOptions }}
            - {{ quote . }}
            {{- end }}
          # For commands under `kubectl exec`.
          env: [{name: OUTLIVE_CONTEXT, value: /administrator/context.json}]
          resources: {{ toJson .Values.site.managerResources }}
          securityContext: {{- include "outlive.restricted" . | nindent 12 }}
          {{- include "outlive.probes" 7785 | nindent 10 }}
          volumeMounts:
            - {name: manager, mountPath: /trust}
            - {name: administrator, mountPath: /administrator}
            - {name: volume, mountPath: /volume}
      volumes:
        {{- range list "unit" "manager" "administrator" }}
        {{- include "outlive.secretVolume" (list . (print $name "-" .)) | nindent 8 }}
        {{- end }}
