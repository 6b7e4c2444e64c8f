{{- $name := include "conclave.name" . -}}
{{- $pods := list -}}
{{- range $number := until (int .Values.nodes) }}
{{- $pods = append $pods (printf "%s-%d" $name $number) }}
{{- end -}}
# The controller that replaces outdated pods. It has no keys, and its own labels, so that no Service or budget selects it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "conclave.rolloutLabels" . | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "conclave.rolloutLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "conclave.rolloutLabels" . | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}-rollout
      enableServiceLinks: false
      {{- include "conclave.scheduling" . | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: roll-pods
          image: {{ include "conclave.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [kubernetes, roll-pods, --stateful-set, {{ $name | quote }}]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 5m
              memory: 16Mi
            limits:
              memory: 64Mi
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "conclave.rolloutLabels" . | nindent 4 }}
---
# Eviction, unlike deletion, is checked against the PodDisruptionBudget.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "conclave.rolloutLabels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name | quote }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ toJson $pods }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: {{ toJson $pods }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "conclave.rolloutLabels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-rollout
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-rollout
    namespace: {{ .Release.Namespace }}
