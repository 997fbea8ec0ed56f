{{ include "gossipcar.service" . }}
---
{{ include "gossipcar.podDisruptionBudget" . }}
---
{{ include "gossipcar.seedConfigMap" . }}
