{{- $name := include "conclave.name" . -}}
# Routes to every ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "conclave.selector" . | nindent 4 }}
  ports:
    - name: https
      port: 8200
      targetPort: api
{{- if .Values.leaderService.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-leader
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "conclave.selector" . | nindent 4 }}
    conclave/role: leader
  ports:
    - name: https
      port: 8200
      targetPort: api
{{- end }}
---
# Gives each pod a DNS name before it is ready, so that the nodes can find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
    conclave/metrics: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "conclave.selector" . | nindent 4 }}
  ports:
    - name: https
      port: 8200
      targetPort: api
    - name: nodes
      port: 8201
      targetPort: nodes
    - name: metrics
      port: 8202
      targetPort: metrics
{{- with $region := .Values.crossRegion }}
{{- range $number := until (ternary (int $.Values.nodes) 0 (not (empty $region.domain))) }}
{{- $pod := printf "%s-%d" $name $number }}
---
# Lets the nodes in other regions reach this pod, also before it is ready. They authenticate with mutual TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  labels:
    {{- include "conclave.labels" $ | nindent 4 }}
  annotations:
    external-dns.alpha.kubernetes.io/hostname: {{ $pod }}.{{ $region.domain }}
    {{- with $region.serviceAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  type: {{ $region.serviceType | default "LoadBalancer" }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: nodes
      port: 8201
      targetPort: nodes
{{- end }}
{{- end }}
