{{- /* After `helm upgrade --reuse-values` from a chart without this section, its defaults are missing. */}}
{{- if (.Values.siem).enabled }}
{{- $name := include "conclave.name" . }}
{{- $siem := .Values.siem }}
{{- $hasCertManager := eq .Values.certificates.from "cert-manager" }}
{{- if not (or $siem.headersSecret $siem.signingSecret $siem.clientCertificateSecret) }}
{{- fail "siem: set headersSecret, signingSecret or clientCertificateSecret" }}
{{- end }}
{{- if not (or $siem.identitySecret $hasCertManager) }}
{{- fail "siem.identitySecret: the pod needs a client certificate with the audit permission; see docs/siem.md" }}
{{- end }}
{{- $secrets := dict "identity" (default (printf "%s-siem" $name) $siem.identitySecret) "headers" $siem.headersSecret "signing" $siem.signingSecret "client" $siem.clientCertificateSecret "ca" $siem.caSecret }}
# Sends the audit log to a SIEM. It is a StatefulSet, so that only one pod uses the stored position at a time. It has its
# own labels, so that no Service or budget selects it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-siem
  labels:
    {{- include "conclave.siemLabels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-siem
  replicas: 1
  # With OrderedReady, a pod that fails because of its options would block the update that corrects them.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "conclave.siemLabels" . | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ default "1Gi" $siem.storageSize }}
  template:
    metadata:
      labels:
        {{- include "conclave.siemLabels" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # As PID 1 the command ignores SIGTERM. Killing it loses nothing.
      terminationGracePeriodSeconds: 1
      {{- include "conclave.scheduling" . | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: audit-follow
          image: {{ include "conclave.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - audit
            - follow
            - --after=0
            - --state=/var/lib/conclave-siem/cursor
            - --addresses=https://{{ $name }}.{{ .Release.Namespace }}.svc:8200
            - --ca=/etc/conclave-siem/node-ca/node-ca.pem
            - --client-cert=/etc/conclave-siem/identity/tls.crt
            - --client-key=/etc/conclave-siem/identity/tls.key
            - {{ printf "--webhook=%s" (required "siem.url is required" $siem.url) | quote }}
            - --webhook-format={{ default "cloudevents" $siem.format }}
            {{- if $siem.headersSecret }}
            - --webhook-headers=/etc/conclave-siem/headers/headers
            {{- end }}
            {{- if $siem.signingSecret }}
            - --webhook-secret=/etc/conclave-siem/signing/secret
            {{- end }}
            {{- if $siem.clientCertificateSecret }}
            - --webhook-client-cert=/etc/conclave-siem/client/tls.crt
            - --webhook-client-key=/etc/conclave-siem/client/tls.key
            {{- end }}
            {{- if $siem.caSecret }}
            - --webhook-ca=/etc/conclave-siem/ca/ca.crt
            {{- end }}
            {{- range $siem.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- with $siem.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: state, mountPath: /var/lib/conclave-siem }
            - { name: node-ca, mountPath: /etc/conclave-siem/node-ca, readOnly: true }
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - { name: {{ $volume }}, mountPath: /etc/conclave-siem/{{ $volume }}, readOnly: true }
            {{- end }}
            {{- end }}
      volumes:
        # Only the CA: this Secret also holds a node's keys.
        - name: node-ca
          secret:
            secretName: {{ $name }}-0{{ ternary "-node" "" $hasCertManager }}
            items:
              - { key: {{ ternary "ca.crt" "node-ca.pem" $hasCertManager }}, path: node-ca.pem }
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ $secret | quote }}
            defaultMode: 0440
            {{- if eq $volume "ca" }}
            items:
              - { key: ca.crt, path: ca.crt }
            {{- end }}
        {{- end }}
        {{- end }}
{{- if not $siem.identitySecret }}
---
# The pod's certificate: `cn:siem` in the grants.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-siem
  labels:
    {{- include "conclave.siemLabels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-siem
  commonName: siem
  usages: [digital signature, client auth]
  duration: {{ .Values.certificates.certManager.duration }}
  renewBefore: {{ .Values.certificates.certManager.renewBefore }}
  privateKey:
    algorithm: ECDSA
    size: 256
  issuerRef:
    kind: Issuer
    name: {{ $name }}-client-ca
{{- end }}
{{- end }}
