{{- /*
One authority signs every certificate, and no pod gets its key. An upgrade keeps the authority and
issues the certificates again, so old and new ones are accepted side by side.
*/}}
{{- $site := .Release.Name }}
{{- $hosts := include "outlive.hosts" . | splitList " " | concat list }}
{{- $pairs := concat (keys (.Values.programs | default dict)) (keys (.Values.kv | default dict)) | sortAlpha }}
{{- $names := concat $pairs $hosts (list $site) }}
{{- if (.Values.backup).to }}
{{- $names = append $names (print $site "-backup") }}
{{- end }}
{{- if ne (len $names) (len (uniq $names)) }}
{{- fail (printf "programs, kv pairs, the release and its pods each need a name of their own: %s" (join ", " $names)) }}
{{- end }}

{{- $stored := lookup "v1" "Secret" .Release.Namespace (print $site "-authority") }}
{{- if .Values.authoritySecret }}
{{- $given := lookup "v1" "Secret" .Release.Namespace .Values.authoritySecret }}
{{- if ne ($given.type | default "") "kubernetes.io/tls" }}
{{- /* Without a cluster, as under `helm template`, even the list of Secrets is missing. */}}
{{- if lookup "v1" "Secret" .Release.Namespace "" }}
{{- fail (printf "authoritySecret: there is no TLS Secret %s: create it with `kubectl create secret tls`" .Values.authoritySecret) }}
{{- end }}
{{- else if and $stored (ne (index $stored.data "tls.key") (index $given.data "tls.key")) }}
{{- fail (printf "authoritySecret: the site runs with another authority: copy the one in the Secret %s-authority, or uninstall first, which keeps the data" $site) }}
{{- end }}
{{- $stored = $given }}
{{- else if (.Values.backup).to }}
{{- fail "a backup needs authoritySecret, since an authority that exists only in this cluster is lost with it: see docs/guides/kubernetes.md" }}
{{- end }}

{{- $authority := dict }}
{{- with $stored }}
{{- $authority = buildCustomCert (index .data "tls.crt") (index .data "tls.key") }}
{{- else }}
{{- $authority = genCA (print "Outlive " $site) 3650 }}
{{- end }}

{{- $days := int .Values.certificateDays }}
{{- $unit := genSignedCert "system/unit" nil $hosts $days $authority }}
{{- $server := genSignedCert "system/server" nil $hosts $days $authority }}
{{- $manager := genSignedCert "system/manager" nil nil $days $authority }}
{{- $administrator := genSignedCert "administrator" nil nil $days $authority }}
{{- $clients := dict "administrator" $administrator }}
{{- range $pairs }}
{{- $_ := set $clients (print "pair-" .) (genSignedCert (print "pair/" .) nil nil $days $authority) }}
{{- end }}
{{- $managers := list }}
{{- range $hosts }}
{{- $managers = append $managers (print . ":7780") }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $site }}-authority
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $authority.Cert }}
  tls.key: {{ b64enc $authority.Key }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $site }}-unit
data:
  authority.pem: {{ b64enc $authority.Cert }}
  unit.pem: {{ b64enc $unit.Cert }}
  unit.key.pem: {{ b64enc $unit.Key }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $site }}-manager
data:
  authority.pem: {{ b64enc $authority.Cert }}
  server.pem: {{ b64enc $server.Cert }}
  server.key.pem: {{ b64enc $server.Key }}
  manager.pem: {{ b64enc $manager.Cert }}
  manager.key.pem: {{ b64enc $manager.Key }}
  administrator.pem: {{ b64enc $administrator.Cert }}
{{- range $name, $client := $clients }}
{{- $context := dict "version" 2 "control" (first $managers) "other_managers" (rest $managers) }}
{{- $_ := merge $context (dict "authority" $authority.Cert "certificate" $client.Cert "key" $client.Key) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $site }}-{{ $name }}
data:
  context.json: {{ toJson $context | b64enc }}
{{- end }}
