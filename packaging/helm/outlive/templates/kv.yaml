{{- range $name, $values := .Values.kv }}
{{- if not (or $values.insecure (and $values.passwordSecret $values.tlsSecret)) }}
{{- fail (printf "kv.%s: set passwordSecret and tlsSecret, or `insecure: true`" $name) }}
{{- end }}
{{- $region := list (print "--size=" ($values.size | default "256MiB")) }}
{{- $pair := dict "root" $ "name" $name "values" $values "port" 6379 "region" $region }}
---
{{ include "outlive.pair.objects" $pair }}
---
{{ include "outlive.pair.deployment" $pair }}
      securityContext: {{- include "outlive.account" $ | nindent 8 }}
      containers:
        - name: kv
          image: {{ include "outlive.image" $ }}
          args:
            - kv
            - --pair={{ $name }}
            - --listen=0.0.0.0:6379
            - --advertise=$(POD_IP):6379
            - --remember=/outlive/state/region.json
            - --kubernetes-service={{ $name }}
            - --health=0.0.0.0:7784
            {{- if $values.passwordSecret }}
            - --password-file=/outlive/password/password
            {{- end }}
            {{- if $values.tlsSecret }}
            - --tls-certificate=/outlive/tls/tls.crt
            - --tls-key=/outlive/tls/tls.key
            {{- end }}
            {{- if $values.insecure }}
            - --insecure
            {{- end }}
            {{- range $values.options }}
            - {{ quote . }}
            {{- end }}
          env: {{- include "outlive.pair.env" $pair | nindent 12 }}
          resources: {{ include "outlive.pair.resources" $pair }}
          securityContext: {{- include "outlive.restricted" $ | nindent 12 }}
          {{- include "outlive.probes" 7784 | nindent 10 }}
          volumeMounts:
            - {name: identity, mountPath: /outlive/identity}
            - {name: state, mountPath: /outlive/state}
            {{- if $values.passwordSecret }}
            - {name: password, mountPath: /outlive/password}
            {{- end }}
            {{- if $values.tlsSecret }}
            - {name: tls, mountPath: /outlive/tls}
            {{- end }}
      volumes:
        {{- include "outlive.secretVolume" (list "identity" (print $.Release.Name "-pair-" $name)) | nindent 8 }}
        - {name: state, emptyDir: {}}
        {{- with $values.passwordSecret }}
        {{- include "outlive.secretVolume" (list "password" .) | nindent 8 }}
        {{- end }}
        {{- with $values.tlsSecret }}
        {{- include "outlive.secretVolume" (list "tls" .) | nindent 8 }}
        {{- end }}
{{- end }}
