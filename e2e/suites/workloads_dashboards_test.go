package suites

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestDashboards runs the example's Prometheus, and asks it for the series that dashboards need.
func TestDashboards(t *testing.T) {
	installPrometheus(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fmt.Sprintf(fixture.MeasuredPod, "while sleep 1; do write; done &"))
	harness.Apply(t, ns, harness.PodYAML("burner", "", harness.BusyboxImage, `command: [sh, -c, "while :; do :; done"]`,
		"resources: {limits: {cpu: 20m}}")) // a share that even a busy machine grants
	pod := fmt.Sprintf(`{job="cadvisor",namespace=%q,pod="measured"`, ns)
	rate := func(family, more string) string { return "rate(" + family + pod + more + "}[30s])" }
	burner := func(family, more string) string { return strings.Replace(rate(family, more), "measured", "burner", 1) }
	const disk = `,container!="",device=~"/dev.+"`
	queries := []fixture.Series{
		{Selector: `count(up{job="kube-apiserver"})`, From: 3, To: 3},
		{Selector: `count(up{job=~"kubelet|cadvisor|probes"})`, From: 6, To: 6}, {Selector: `count(up{job="pods"})`, From: 1, To: 1},
		{Selector: burner("container_cpu_usage_seconds_total", `,image!=""`), From: 0.018, To: 0.022},
		{Selector: burner("container_cpu_cfs_throttled_periods_total", `,container!=""`) + "/" +
			burner("container_cpu_cfs_periods_total", ""), From: 0.5, To: 1},
		{Selector: rate("container_network_transmit_packets_total", ""), From: 0.1, To: 20},
		{Selector: "container_fs_usage_bytes" + pod + "}", From: 4 << 20, To: 5 << 20},
		{Selector: `workqueue_adds_total{name="deployment"}`, From: 1, To: 1e4},
		{Selector: `workqueue_queue_duration_seconds_count{name="deployment"}`, From: 1, To: 1e4},
		{Selector: `workqueue_depth{name="deployment"}`, From: 0, To: 0},
		{Selector: "scheduler_pod_scheduling_sli_duration_seconds_count", From: 2, To: 100},
		{Selector: `apiserver_request_sli_duration_seconds_bucket{verb="LIST",scope="cluster",le="30"}`, From: 1, To: 1e4},
		{Selector: "min(min_over_time(up[30s]))", From: 1, To: 1},
	}
	counted, err := os.ReadFile("/sys/fs/cgroup/blkio/blkio.throttle.io_serviced_recursive")
	if err == nil && string(counted) == "Total 0\n" {
		t.Log("this kernel counts no disk traffic with cgroup v1: reads and writes are not checked")
	} else {
		queries = append(queries, []fixture.Series{
			{Selector: rate("container_fs_writes_bytes_total", disk), From: 1e5, To: 5e6},
			{Selector: rate("container_fs_writes_total", disk), From: 0.01, To: 2000},
			{Selector: rate("container_fs_reads_bytes_total", disk), From: 0, To: 5e6},
			{Selector: rate("container_fs_reads_total", disk), From: 0, To: 2000},
		}...)
	}
	for job, all := range fixture.DashboardSeries(ns) {
		for _, s := range all {
			name, conditions, _ := strings.Cut(s.Selector, " ")
			conditions = regexp.MustCompile(`=(\S*)`).ReplaceAllString("job="+job+" "+conditions, `="$1",`)
			queries = append(queries, fixture.Series{Selector: name + "{" + conditions + "}", From: s.From, To: s.To})
		}
	}
	for _, q := range queries {
		var sum float64
		harness.Eventually(t, func() (err error) {
			if sum, err = askPrometheus(t, "sum("+q.Selector+")"); err != nil {
				return err
			}
			return q.Check(sum, 1)
		})
		t.Logf("%s = %.6g", q.Selector, sum)
	}
}

// installPrometheus applies the example, with Debian's program and a short interval.
func installPrometheus(t *testing.T) {
	file := input(t, "WHERRY_PROMETHEUS", "dashboards")
	base, err := testimage.FromTar(file)
	if err != nil {
		t.Fatal(err)
	}
	image, err := testimage.Build(testimage.Spec{Base: base, Entrypoint: []string{"/usr/bin/prometheus"}})
	if err != nil {
		t.Fatal(err)
	}
	example, err := os.ReadFile("../../examples/monitoring/prometheus.yaml")
	if err := errors.Join(err, harness.Shared.Registry.Push("prometheus:1", image)); err != nil {
		t.Fatal(err)
	}
	manifests := regexp.MustCompile(`image: \S+`).ReplaceAllString(string(example), "image: "+harness.RegistryHost+"/prometheus:1")
	manifests = strings.Replace(manifests, "scrape_interval: 30s", "scrape_interval: 5s", 1)
	manifests = regexp.MustCompile(`kubernetes_sd_configs: \[\{role: .*`).ReplaceAllStringFunc(manifests, func(line string) string {
		return "static_configs: [" + strings.Join(discover(t, line), ", ") + "]"
	})
	t.Cleanup(func() {
		if t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), harness.Attempt)
			defer cancel()
			t.Log(harness.On(ctx, testbed.Client, "", "wherry", "-n", "monitoring", "logs", "deployment/prometheus"))
		}
		harness.CleanUp(t, manifests, "delete", "-f", "-")
	})
	harness.Apply(t, "monitoring", manifests)
	harness.Wherry(t, "-n", "monitoring", "rollout", "status", "deployment/prometheus", "--timeout=230s")
}

// discover returns the targets that Prometheus' discovery finds for a role. Debian builds Prometheus without that discovery.
func discover(t *testing.T, config string) []string {
	query := func(object, template string) []string {
		return strings.Split(strings.TrimSpace(harness.Wherry(t, "get", object, "-o", "go-template="+template)), "\n")
	}
	switch {
	case strings.Contains(config, "role: endpoints"):
		// A new member becomes an endpoint after some seconds, and Prometheus gets its targets only once.
		var members []string
		harness.Eventually(t, func() error {
			members = query("endpoints/kubernetes", `{{range .subsets}}{{$port := (index .ports 0).port}}{{range .addresses}}`+
				`{targets: ["{{.ip}}:{{$port}}"], labels: {__meta_kubernetes_service_name: kubernetes} }{{"\n"}}{{end}}{{end}}`)
			if len(members) != 3 {
				return fmt.Errorf("the Service kubernetes has the endpoints %q, want 3", members)
			}
			return nil
		})
		return members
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
	text, err := harness.TryWherry(t, "", "get", "--raw", path+url.QueryEscape(query))
	var answer struct {
		Data struct{ Result []struct{ Value [2]any } }
	}
	if err := errors.Join(err, json.Unmarshal([]byte(text), &answer)); err != nil || len(answer.Data.Result) != 1 {
		return 0, errors.Join(fmt.Errorf("%s has no value: %s", query, text), err)
	}
	return strconv.ParseFloat(fmt.Sprint(answer.Data.Result[0].Value[1]), 64)
}
