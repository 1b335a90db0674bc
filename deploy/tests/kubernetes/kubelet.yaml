apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: /var/lib/kubelet/volume-plugins
clusterDNS: [10.0.0.254]
clusterDomain: cluster.local
resolvConf: ""
# Only the sandbox reaches it.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# It takes the machine as it is.
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
# The images could not be pulled again, however full the disk is.
evictionHard: {nodefs.available: 100Mi}
imageGCHighThresholdPercent: 100
