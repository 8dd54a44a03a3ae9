{{- range $name, $values := .Values.programs }}
{{- if eq (int $values.port) 7784 }}
{{- fail (printf "programs.%s.port: Outlive's probes use 7784, so choose another port" $name) }}
{{- end }}
{{- $region := list "--directory" (print "--size=" ($values.size | default "512MiB")) }}
{{- $pair := dict "root" $ "name" $name "values" $values "port" $values.port "region" $region }}
{{- $directory := $values.directory | default "/data" }}
{{- $stopWithin := $values.stopWithin | default 30 | int }}
---
{{ include "outlive.pair.objects" $pair }}
---
{{ include "outlive.pair.deployment" $pair }}
      # After the program has ended, `run` commits the rest and hands over.
      terminationGracePeriodSeconds: {{ add $stopWithin 40 }}
      initContainers:
        - name: install-outlive
          image: {{ include "outlive.image" $ }}
          args: [install, /outlive/bin]
          securityContext:
            runAsUser: 65532
            {{- include "outlive.restricted" $ | nindent 12 }}
          volumeMounts: [{name: outlive-bin, mountPath: /outlive/bin}]
      containers:
        - name: program
          image: {{ quote $values.image }}
          command:
            - /outlive/bin/outlive
            - run
            - --name={{ $name }}
            - {{ print "--dir=" $directory | quote }}
            - {{ print "--check=" ($values.check | default (print "tcp:" $values.port)) | quote }}
            - --stop-within={{ $stopWithin }}s
            - --suspect-after={{ $values.suspectAfter | default "2s" }}
            - --advertise=$(POD_IP):{{ $values.port }}
            - --kubernetes-service={{ $name }}
            - --health=0.0.0.0:7784
            {{- with $values.user }}
            - {{ print "--user=" (kindIs "string" . | ternary . (int .)) | quote }}
            {{- end }}
            {{- range $values.options }}
            - {{ quote . }}
            {{- end }}
            - --
          args: {{ toJson $values.command }}
          env:
            {{- include "outlive.pair.env" $pair | nindent 12 }}
            {{- range $values.env }}
            - {{ toJson . }}
            {{- end }}
          envFrom: {{ toJson ($values.envFrom | default list) }}
          resources: {{ include "outlive.pair.resources" $pair }}
          # Only a privileged container can open /dev/fuse, and create the cgroup of the output gate.
          # As root, `run` shows its mount to `kubectl exec`, and keeps its key from a program that
          # has another user.
          securityContext: {privileged: true, runAsUser: 0}
          {{- include "outlive.probes" 7784 | nindent 10 }}
          volumeMounts:
            - {name: outlive-bin, mountPath: /outlive/bin, readOnly: true}
            - {name: outlive-identity, mountPath: /outlive/identity}
            - {name: outlive-directory, mountPath: {{ quote $directory }}}
            {{- range $values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: outlive-bin, emptyDir: {}}
        {{- include "outlive.secretVolume" (list "outlive-identity" (print $.Release.Name "-pair-" $name)) | nindent 8 }}
        # The region has the data, and a new pod fetches it.
        - {name: outlive-directory, emptyDir: {}}
        {{- range $values.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
