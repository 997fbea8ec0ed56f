image: registry.example.com/greeter:1.0.0
imagePullSecrets: [] # such as [{name: registry}]
replicas: 3
resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
env: # put numbers in quotes
  HOST: 0.0.0.0
  # REDIS_URL: redis://localhost:6379 # with REDIS_PORT below

gossipcar: # deploy/helm/values.yaml lists all values
  image: registry.example.com/gossipcar:0.17.0
  serviceName: "{{ .Release.Name }}-{{ .Chart.Name }}-peers" # names the map, so a new name starts an empty one
  readyService: true # if new pods can't reach the old ones, a rollout stalls instead of losing the map
  secretName: gossipcar-peers # create this Secret once, and keep it
  # For sessions, 64Mi holds about 150,000 of 300 bytes, or 25,000 of Spring's, which take 2 kB each.
  mapSize: 4Mi # for flags, presence and rate limits
  seedFile: flags.json
  managedPrefixes: ["config/", "flags/"] # these keys follow the file, so a change deletes those that it lacks
  env:
    CLIENT_PORT: 80 # change it, say to 8080, if your application has port 80
    # REDIS_PORT: 6379 # for Redis clients
