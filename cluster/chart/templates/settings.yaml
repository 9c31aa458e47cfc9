# The first settings of a new cluster; hooks apply later ones. They are not in the pod template, where a change would restart the brokers.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tidings.name" . }}-settings
  labels: {{- include "tidings.labels" (list . "broker") | nindent 4 }}
data: {{- include "tidings.firstSettings" . | nindent 2 }}
