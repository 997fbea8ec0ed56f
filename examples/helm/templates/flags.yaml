{{ include "gossipcar.seedHook" . }}
