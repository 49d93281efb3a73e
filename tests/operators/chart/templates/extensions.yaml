{{- range $kind, $path := dict "mutating" "mutate" "validating" "validate" }}
{{- with get $.Values $kind }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ title $kind }}WebhookConfiguration
metadata: {name: {{ $.Release.Name }}}
webhooks:
  - name: {{ $path }}.{{ $.Release.Name }}.example
    clientConfig:
      service: {namespace: {{ $.Release.Namespace }}, name: operator, path: /{{ $path }}}
    sideEffects: None
    admissionReviewVersions: [v1]
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}
{{- with .Values.apiGroup }}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.{{ . }}}
spec:
  group: {{ . }}
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: {{ $.Release.Namespace }}, name: operator}
{{- end }}
{{- range .Values.objects }}
---
{{ toYaml . }}
{{- end }}
