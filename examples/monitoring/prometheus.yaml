# A small Prometheus that scrapes the members, the nodes, and the ports of pods that are named metrics. See docs/reference/monitoring.md.
apiVersion: v1
kind: Namespace
metadata: {name: monitoring}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [""], resources: [nodes, services, endpoints, pods], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 30s}
    scrape_configs:
    - job_name: kube-apiserver
      scheme: https
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      tls_config: &ca {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
      relabel_configs: [{action: keep, source_labels: [__meta_kubernetes_service_name], regex: kubernetes}]
    - job_name: kubelet
      scheme: https
      authorization: *token
      tls_config: *ca
      kubernetes_sd_configs: [{role: node}]
      relabel_configs: [{source_labels: [__meta_kubernetes_node_name], target_label: node}]
    - job_name: cadvisor
      metrics_path: /metrics/cadvisor
      scheme: https
      authorization: *token
      tls_config: *ca
      kubernetes_sd_configs: [{role: node}]
      relabel_configs: [{source_labels: [__meta_kubernetes_node_name], target_label: node}]
    - job_name: probes
      metrics_path: /metrics/probes
      scheme: https
      authorization: *token
      tls_config: *ca
      kubernetes_sd_configs: [{role: node}]
    - job_name: pods
      kubernetes_sd_configs: [{role: pod}]
      relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_pod_container_port_name, __meta_kubernetes_pod_phase], regex: metrics;Running}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus, namespace: monitoring}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      containers:
      - name: prometheus
        image: quay.io/prometheus/prometheus:v3.5.0
        args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data, --storage.tsdb.retention.size=1GB]
        ports: [{name: metrics, containerPort: 9090}]
        readinessProbe: {httpGet: {path: /-/ready, port: metrics}}
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
      volumes:
      - {name: config, configMap: {name: prometheus}}
      - {name: data, emptyDir: {}} # use a claim to keep the history
---
apiVersion: v1
kind: Service
metadata: {name: prometheus, namespace: monitoring}
spec:
  selector: {app: prometheus}
  ports: [{port: 9090}]
