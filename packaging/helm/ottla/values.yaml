image:
  # Load the image into your cluster, or push it to your own registry.
  repository: ottla
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Every pod is a broker. Move its partitions away before you remove one.
replicaCount: 3
# The first pods are also controllers. Do not change this after the installation.
controllerCount: 3
# Defaults to an id derived from the namespace and the release name.
clusterId: ""
clusterDomain: cluster.local

# Broker configs by their Kafka names, such as `log.retention.hours: 24`. Put passwords in extraEnv, from a Secret.
config: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

persistence:
  size: 10Gi
  # Defaults to the cluster's default class.
  storageClass: ""

# With a memory limit, the services of a node (`ottla.services`) get a part of it, and the broker keeps the rest.
resources:
  requests: {cpu: 500m, memory: 1Gi}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Defaults to preferring one pod per Kubernetes node.
affinity: {}
