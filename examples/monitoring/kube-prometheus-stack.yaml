# Values for the Helm chart kube-prometheus-stack. See docs/guides/monitoring.md.

# controld contains the controllers and the scheduler, so their dashboards and rules read the job "apiserver".
kubeControllerManager:
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeScheduler:
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}

# noded contains the service proxy and the DNS server, so their metrics are in the job "kubelet".
kubeProxy:
  jobNameOverride: kubelet
  service: {enabled: false}
  serviceMonitor: {enabled: false}
coreDns:
  service: {enabled: false}
  serviceMonitor: {enabled: false}

# There is no etcd.
kubeEtcd:
  enabled: false
