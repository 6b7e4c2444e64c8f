{{/* node.toml. */}}
{{- define "conclave.configuration" -}}
{{- $name := include "conclave.name" . -}}
{{- $hosts := .Values.certificates.hosts -}}
{{- $proxy := deepCopy (.Values.proxy | default dict) -}}
{{- if (.Values.ingress).enabled -}}
{{- $hosts = append $hosts .Values.ingress.host -}}
{{- $_ := set $proxy "listen" "0.0.0.0:8280" -}}
{{- end -}}
cluster_name = {{ .Values.clusterName | toJson }}
data_dir = "/var/lib/conclave/data"

[api]
allowed_hosts = {{ concat (include "conclave.hosts" (dict "root" . "name" $name) | fromJsonArray) (include "conclave.hosts" (dict "root" . "name" (printf "%s-leader" $name)) | fromJsonArray) $hosts | toJson }}
{{- with $proxy }}
{{- include "conclave.table" (dict "name" "proxy" "keys" .) }}
{{- end }}

[cluster]
nodes = [
{{- /* Peers come first, because only the first node bootstraps a cluster. */}}
{{- range (.Values.crossRegion).peers }}
    { name = {{ .name | toJson }}, address = {{ .address | toJson }} },
{{- end }}
{{- range $number := until (int .Values.nodes) }}
    { name = "{{ $name }}-{{ $number }}", address = "{{ $name }}-{{ $number }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc:8201" },
{{- end }}
]

[metrics]
listen = "0.0.0.0:8202"

[tls]
api_certificate = "keys/api.pem"
api_private_key = "keys/api.key"
client_authority = "keys/client-ca.pem"
node_certificate = "keys/node.pem"
node_private_key = "keys/node.key"
node_authority = "keys/node-ca.pem"

[seal]
{{- if eq .Values.seal.from "shares" }}
shares = true
{{- else if eq .Values.seal.from "slots" }}
{{- else if .Values.seal.secret }}
key_file = "seal/seal.key"
{{- else }}
key_file = "keys/seal.key"
{{- end }}
{{- range $kind := list "transit" "awskms" "command" }}
{{- range $slot, $keys := get $.Values.seal $kind | default dict }}
{{- include "conclave.table" (dict "name" (printf "seal.%s.%s" $kind $slot) "keys" $keys) }}
{{- end }}
{{- end }}
{{- range $section := list "backup" "aws" "s3" }}
{{- with get $.Values $section }}
{{- include "conclave.table" (dict "name" $section "keys" .) }}
{{- end }}
{{- end }}
{{- with .Values.auditDevices }}
{{- include "conclave.table" (dict "name" "audit_devices" "keys" .) }}
{{- end }}

[grants]
file = "grants/grants.toml"
follow = true
{{- end -}}

{{/* A TOML table. Strings, numbers and arrays are written the same way in JSON. */}}
{{- define "conclave.table" }}

[{{ .name }}]
{{- range $key, $value := .keys }}
{{- if kindIs "map" $value }}
{{- range $inner, $text := $value }}
{{ $key }}.{{ $inner | toJson }} = {{ $text | toJson }}
{{- end }}
{{- else }}
{{ $key }} = {{ $value | toJson }}
{{- end }}
{{- end }}
{{- end -}}

{{/* "true" if a key for auto-unseal is configured. */}}
{{- define "conclave.hasSealSlots" -}}
{{- if or .Values.seal.transit .Values.seal.awskms .Values.seal.command }}true{{ end -}}
{{- end -}}

{{/* "true" if the node container needs its service account's token. */}}
{{- define "conclave.needsToken" -}}
{{- $needed := (.Values.kubernetesAuth).enabled -}}
{{- range .Values.seal.transit -}}
{{- $needed = or $needed (and (eq (.auth | default "") "kubernetes") (not .token_file)) -}}
{{- end -}}
{{- if $needed }}true{{ end -}}
{{- end -}}
