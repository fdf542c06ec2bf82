package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// measuredPod holds 16 MiB, writes 4 MiB to its layer, and makes a DNS query every second. Its argument is
// a further command.
const measuredPod = `
apiVersion: v1
kind: Pod
metadata: {name: measured}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 1
  volumes: [{name: scratch, emptyDir: {}}]
  containers:
  - name: main
    image: ` + busyboxImage + `
    command:
    - sh
    - -c
    - |
      write() { dd if=/dev/zero of=/file bs=1M count=4 conv=fsync,notrunc 2>/dev/null; }
      write; echo started; touch /scratch/started
      dd if=/dev/zero bs=16M count=1 | sleep 3600 &
      %s
      while sleep 1; do nslookup kubernetes.default.svc.cluster.local. >/dev/null; done
    resources: {limits: {cpu: 200m, memory: 128Mi}}
    readinessProbe: {exec: {command: [test, -e, /scratch/started]}, periodSeconds: 2, timeoutSeconds: 60}
    volumeMounts: [{name: scratch, mountPath: /scratch}]
`

// series is a selector of testkit.Metrics, and the range of the sum of its series.
type series struct {
	selector string
	from, to float64
}

// dashboardSeries returns, by job, the families and labels that the dashboards and rules of kubernetes-mixin select. The
// values hold for measuredPod however busy the machine is. The families kube_* come from kube-state-metrics.
func dashboardSeries(namespace string) map[string][]series {
	const mi = 1 << 20
	many := math.Inf(1)
	pod := " namespace=" + namespace + " pod=measured"
	container, link := pod+" container=main image="+busyboxImage+" id!= name!=", pod+" interface=eth0"
	some := func(selectors ...string) (out []series) {
		for _, s := range selectors {
			out = append(out, series{s, math.SmallestNonzeroFloat64, many})
		}
		return out
	}
	return map[string][]series{
		"cadvisor": append(some(
			"container_cpu_usage_seconds_total"+container, "container_cpu_usage_seconds_total"+pod+" container= image=",
			"container_cpu_cfs_periods_total"+container,
			"container_cpu_usage_seconds_total id=/", "container_memory_working_set_bytes id=/",
			"container_network_receive_bytes_total"+link, "container_network_receive_packets_total"+link,
			"container_network_transmit_bytes_total"+link, "container_network_transmit_packets_total"+link,
			"container_network_receive_bytes_total id=/", "machine_cpu_cores", "machine_memory_bytes",
		), []series{
			{"container_cpu_cfs_throttled_periods_total" + container, 0, many},
			{"container_spec_cpu_quota" + container, 20000, 20000},
			{"container_spec_memory_limit_bytes" + container, 128 * mi, 128 * mi},
			{"container_memory_working_set_bytes" + container, 16 * mi, 128 * mi},
			{"container_memory_rss" + container, 16 * mi, 64 * mi},
			{"container_memory_cache" + container, 0, 112 * mi},
			{"container_memory_swap" + container, 0, 128 * mi},
			{"container_oom_events_total" + container, 0, 0},
			{"container_fs_usage_bytes" + container + " device!=", 0, 8 * mi},
			{"container_network_receive_packets_dropped_total" + link, 0, many},
			{"container_network_transmit_packets_dropped_total" + link, 0, many},
		}...),
		"probes": some("prober_probe_total"+pod+" container=main probe_type=Readiness result=successful",
			"prober_probe_duration_seconds_count"+pod),
		"kubelet": append(some(
			"kubelet_node_name node=n1", "kubelet_running_pods", "kubelet_running_containers container_state=running",
			"volume_manager_total_volumes plugin_name=kubernetes.io/empty-dir state=actual_state_of_world",
			"kubelet_runtime_operations_total operation_type=start_container", "kubelet_runtime_operations_duration_seconds_bucket le!=",
			"kubelet_pod_start_duration_seconds_count", "kubelet_pod_worker_duration_seconds_count operation_type=create",
			"kubelet_cgroup_manager_duration_seconds_count operation_type=create", "kubelet_pleg_relist_duration_seconds_count",
			"kubelet_pleg_relist_interval_seconds_count", "storage_operation_duration_seconds_count operation_name=volume_mount",
			"rest_client_requests_total code=200", "rest_client_request_duration_seconds_count verb=POST",
			"kubelet_certificate_manager_client_ttl_seconds", "kubelet_certificate_manager_server_ttl_seconds",
			"kubeproxy_sync_proxy_rules_duration_seconds_count", "kubeproxy_network_programming_duration_seconds_count",
			"coredns_dns_requests_total type=A proto=udp", "coredns_dns_responses_total rcode=NOERROR",
			"kubernetes_build_info git_version!=", "process_resident_memory_bytes", "go_goroutines",
		), []series{
			{"kubelet_runtime_operations_errors_total", 0, many}, {"storage_operation_errors_total", 0, many},
			{"kubelet_evictions", 0, many},
		}...),
		// A member has these series whether or not it leads.
		"kube-apiserver": append(some(
			"apiserver_request_total verb=GET code=200", "apiserver_request_sli_duration_seconds_bucket verb=GET le=1",
			"apiserver_client_certificate_expiration_seconds_count", "kubernetes_build_info git_version!=", "wherry_sessions",
		), series{"scheduler_scheduling_attempt_duration_seconds_count result=scheduled", 0, many}),
	}
}

// check returns an error unless a sum of n series is in the range.
func (s series) check(sum float64, n int) error {
	if n == 0 || sum < s.from || sum > s.to {
		return fmt.Errorf("%s is %v in %d series, want %v to %v", s.selector, sum, n, s.from, s.to)
	}
	return nil
}

// TestMetrics checks the series that dashboards need, and the summary, without Prometheus.
func TestMetrics(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	apply(t, ns, fmt.Sprintf(measuredPod, ""))
	awaitReady(t, ns, "measured")
	const node = "/api/v1/nodes/n1/proxy"
	paths := map[string]string{
		"cadvisor": node + "/metrics/cadvisor", "probes": node + "/metrics/probes", "kubelet": node + "/metrics",
		"kube-apiserver": "/metrics",
	}
	for job, all := range dashboardSeries(ns) {
		eventually(t, func() error {
			text, err := tryWherry(t, "", "get", "--raw", paths[job])
			for _, s := range all {
				err = errors.Join(err, s.check(testkit.Metrics(text).Sum(s.selector)))
			}
			return err
		})
	}
	eventually(t, func() error {
		text, err := tryWherry(t, "", "get", "--raw", node+"/stats/summary")
		var s statsapi.Summary
		if err := errors.Join(err, json.Unmarshal([]byte(text), &s)); err != nil {
			return err
		}
		for _, p := range s.Pods {
			if p.PodRef.Namespace == ns && len(p.Containers) == 1 && p.Containers[0].Rootfs != nil && p.Containers[0].Logs != nil &&
				p.Network != nil && len(p.VolumeStats) == 2 && *p.ProcessStats.ProcessCount >= 3 && len(s.Node.SystemContainers) == 2 {
				return nil
			}
		}
		return fmt.Errorf("the summary lacks parts of the pod or the node: %s", text)
	})
	wherry(t, "-n", ns, "delete", "pod", "measured")
	eventually(t, func() error {
		text, err := tryWherry(t, "", "get", "--raw", paths["probes"])
		if _, n := testkit.Metrics(text).Sum("prober_probe_total namespace=" + ns); n > 0 {
			return errors.New("the deleted pod still has series")
		}
		return err
	})
}

// TestDashboards runs the example's Prometheus, and asks it for the series that dashboards need.
func TestDashboards(t *testing.T) {
	installPrometheus(t)
	ns := namespace(t)
	apply(t, ns, fmt.Sprintf(measuredPod, "while sleep 1; do write; done &"))
	apply(t, ns, podYAML("burner", "", busyboxImage, `command: [sh, -c, "while :; do :; done"]`,
		"resources: {limits: {cpu: 20m}}")) // a share that even a busy machine grants
	pod := fmt.Sprintf(`{job="cadvisor",namespace=%q,pod="measured"`, ns)
	rate := func(family, more string) string { return "rate(" + family + pod + more + "}[30s])" }
	burner := func(family, more string) string { return strings.Replace(rate(family, more), "measured", "burner", 1) }
	const disk = `,container!="",device=~"/dev.+"`
	queries := []series{
		{`count(up{job="kube-apiserver"})`, 3, 3}, {`count(up{job=~"kubelet|cadvisor|probes"})`, 6, 6}, {`count(up{job="pods"})`, 1, 1},
		{burner("container_cpu_usage_seconds_total", `,image!=""`), 0.018, 0.022},
		{burner("container_cpu_cfs_throttled_periods_total", `,container!=""`) + "/" +
			burner("container_cpu_cfs_periods_total", ""), 0.5, 1},
		{rate("container_network_transmit_packets_total", ""), 0.1, 20},
		{"container_fs_usage_bytes" + pod + "}", 4 << 20, 5 << 20},
		{`workqueue_adds_total{name="deployment"}`, 1, 1e4}, {`workqueue_queue_duration_seconds_count{name="deployment"}`, 1, 1e4},
		{`workqueue_depth{name="deployment"}`, 0, 0}, {"scheduler_pod_scheduling_sli_duration_seconds_count", 2, 100},
		{`apiserver_request_sli_duration_seconds_bucket{verb="LIST",scope="cluster",le="30"}`, 1, 1e4},
		{"min(min_over_time(up[30s]))", 1, 1},
	}
	counted, err := os.ReadFile("/sys/fs/cgroup/blkio/blkio.throttle.io_serviced_recursive")
	if err == nil && string(counted) == "Total 0\n" {
		t.Log("this kernel counts no disk traffic with cgroup v1: reads and writes are not checked")
	} else {
		queries = append(queries, []series{
			{rate("container_fs_writes_bytes_total", disk), 1e5, 5e6}, {rate("container_fs_writes_total", disk), 0.01, 2000},
			{rate("container_fs_reads_bytes_total", disk), 0, 5e6}, {rate("container_fs_reads_total", disk), 0, 2000},
		}...)
	}
	for job, all := range dashboardSeries(ns) {
		for _, s := range all {
			name, conditions, _ := strings.Cut(s.selector, " ")
			conditions = regexp.MustCompile(`=(\S*)`).ReplaceAllString("job="+job+" "+conditions, `="$1",`)
			queries = append(queries, series{name + "{" + conditions + "}", s.from, s.to})
		}
	}
	for _, q := range queries {
		var sum float64
		eventually(t, func() (err error) {
			if sum, err = askPrometheus(t, "sum("+q.selector+")"); err != nil {
				return err
			}
			return q.check(sum, 1)
		})
		t.Logf("%s = %.6g", q.selector, sum)
	}
}

// installPrometheus applies the example, with Debian's program and a short interval.
func installPrometheus(t *testing.T) {
	file := os.Getenv("WHERRY_PROMETHEUS")
	if file == "" {
		t.Skip("$WHERRY_PROMETHEUS is not set; `make suite NAME=dashboards` downloads Prometheus and sets it")
	}
	base, err := testimage.FromTar(file)
	if err != nil {
		t.Fatal(err)
	}
	image, err := testimage.Build(testimage.Spec{Base: base, Entrypoint: []string{"/usr/bin/prometheus"}})
	if err != nil {
		t.Fatal(err)
	}
	example, err := os.ReadFile("../examples/monitoring/prometheus.yaml")
	if err := errors.Join(err, suite.registry.Push("prometheus:1", image)); err != nil {
		t.Fatal(err)
	}
	manifests := regexp.MustCompile(`image: \S+`).ReplaceAllString(string(example), "image: "+registryHost+"/prometheus:1")
	manifests = strings.Replace(manifests, "scrape_interval: 30s", "scrape_interval: 5s", 1)
	manifests = regexp.MustCompile(`kubernetes_sd_configs: \[\{role: .*`).ReplaceAllStringFunc(manifests, func(line string) string {
		return "static_configs: [" + strings.Join(discover(t, line), ", ") + "]"
	})
	t.Cleanup(func() {
		if t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), attempt)
			defer cancel()
			t.Log(on(ctx, testbed.Client, "", "wherry", "-n", "monitoring", "logs", "deployment/prometheus"))
		}
		cleanUp(t, manifests, "delete", "-f", "-")
	})
	apply(t, "monitoring", manifests)
	wherry(t, "-n", "monitoring", "rollout", "status", "deployment/prometheus", "--timeout=230s")
}

// discover returns the targets that Prometheus' discovery finds for a role. Debian builds Prometheus without that discovery.
func discover(t *testing.T, config string) []string {
	query := func(object, template string) []string {
		return strings.Split(strings.TrimSpace(wherry(t, "get", object, "-o", "go-template="+template)), "\n")
	}
	switch {
	case strings.Contains(config, "role: endpoints"):
		return query("endpoints/kubernetes", `{{range .subsets}}{{$port := (index .ports 0).port}}{{range .addresses}}`+
			`{targets: ["{{.ip}}:{{$port}}"], labels: {__meta_kubernetes_service_name: kubernetes} }{{"\n"}}{{end}}{{end}}`)
	case strings.Contains(config, "role: node"):
		return query("nodes", `{{range .items}}`+
			`{targets: ["{{(index .status.addresses 0).address}}:{{.status.daemonEndpoints.kubeletEndpoint.Port}}"], `+
			`labels: {__meta_kubernetes_node_name: {{.metadata.name}} } }{{"\n"}}{{end}}`)
	}
	return []string{`{targets: ["prometheus.monitoring.svc:9090"], ` +
		`labels: {__meta_kubernetes_pod_container_port_name: metrics, __meta_kubernetes_pod_phase: Running}}`}
}

// askPrometheus returns the value of a query that has one result.
func askPrometheus(t *testing.T, query string) (float64, error) {
	const path = "/api/v1/namespaces/monitoring/services/prometheus:9090/proxy/api/v1/query?query="
	text, err := tryWherry(t, "", "get", "--raw", path+url.QueryEscape(query))
	var answer struct {
		Data struct{ Result []struct{ Value [2]any } }
	}
	if err := errors.Join(err, json.Unmarshal([]byte(text), &answer)); err != nil || len(answer.Data.Result) != 1 {
		return 0, errors.Join(fmt.Errorf("%s has no value: %s", query, text), err)
	}
	return strconv.ParseFloat(fmt.Sprint(answer.Data.Result[0].Value[1]), 64)
}
