package problems

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func patchOf(text string) (p patch) {
	check(yaml.Unmarshal([]byte(strings.ReplaceAll(text, "\t", " ")), &p))
	return p
}

// loud returns the objects of the problems that affect a namespace and are not silenced.
func loud(r *Report, namespace string) string {
	var names []string
	for _, p := range r.Problems(Everything, namespace) {
		if !p.Silenced {
			names = append(names, report.Name(p.Object))
		}
	}
	return strings.Join(names, ", ")
}

func TestOneNamespaceCannotSilenceAnother(t *testing.T) {
	const (
		silence = `annotations: {wherry.dev/silence: "true"}`
		// The catch-all host comes first, and has the default certificate too.
		eve = `eve: {kind: Ingress, metadata: {name: a, namespace: eve, ` + silence + `},
			spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}`
		guest = `ingress: {metadata: {annotations: {wherry.dev/share-hosts-with: eve}}},
			owners: {kind: ConfigMap, metadata: {name: wherry-ingress-hosts, namespace: kube-system}, data: {shop.example.com: shop}},
			eve: {kind: Ingress, metadata: {name: a, namespace: eve, ` + silence + `}, spec: {rules: [{host: shop.example.com,
			http: {paths: [{path: /longer, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`
		webhook = `deployment: {metadata: {` + silence + `}}, hook: {kind: ValidatingWebhookConfiguration,
			webhooks: [{name: w, clientConfig: {service: {namespace: shop, name: web}}}], metadata: {name: w, `
	)
	for _, tt := range []struct{ name, like, changes, want string }{
		{"the default certificate", "certificate expires", eve + ", settings: {data: {ingress-default-certificate: shop/tls}}",
			"secret shop/tls"},
		{"the certificate of a shared host", "certificate expires", guest, "secret shop/tls"},
		{"a cause that affects others", "container crashes", webhook + "}}", "deployment shop/web"},
		{"a cause that all have silenced", "container crashes", webhook + silence + "}}", ""},
		{"an administrator's silence", "node lost", "n1: {metadata: {" + silence + "}}", ""},
	} {
		if got := loud(broken(t, cases()[tt.like], patchOf("{"+tt.changes+"}")), "shop"); got != tt.want {
			t.Errorf("%s: the problems are those of %q, want %q", tt.name, got, tt.want)
		}
	}
}

// The Service of a workload without pods is quiet for good.
func TestQuietCauseSilencesNoProblemOfOthers(t *testing.T) {
	for since, want := range map[string]string{"11:59": "", "11:00": "service eve/hook"} {
		r := broken(t, patchOf(`{`+idleWebhook+`,
			deployment: {status: {conditions: [{type: ReplicaFailure, status: "True", lastTransitionTime: "2030-01-01T`+since+`:00Z",
				message: 'Internal error occurred: failed calling webhook "w": no endpoints'}]}}}`))
		if got := loud(r, "shop"); got != want {
			t.Errorf("pods are refused since %s: the problems are those of %q, want %q", since, got, want)
		}
	}
}

const idleWebhook = `
	idle: {kind: DaemonSet, metadata: {name: idle, namespace: eve}, spec: {template: {metadata: {labels: {app: hook}}}}},
	server: {kind: Service, metadata: {name: hook, namespace: eve}, spec: {selector: {app: hook}}},
	hook: {kind: ValidatingWebhookConfiguration, metadata: {name: w},
		webhooks: [{name: w, clientConfig: {service: {namespace: eve, name: hook}}}]}`

// No object records since when the Service has no pods, so only the earlier searches can date the webhook's problem.
func TestQuietCauseWithoutATimeBecomesAProblem(t *testing.T) {
	snap, observed := brokenCluster(t, patchOf("{"+idleWebhook+"}"))
	first := Find(snap, observed, noon)
	observed.Previous = first
	later := Find(snap, observed, noon.Add(11*patience))
	if loud(first, "eve") != "" || loud(later, "eve") != "service eve/hook" {
		t.Errorf("the problems are %q and later %q, want none and later the Service", loud(first, "eve"), loud(later, "eve"))
	}
	if later.Previous != nil {
		t.Error("the report retains the previous report")
	}
}

func TestRenewedCauseBecomesAProblem(t *testing.T) {
	var r *Report
	for i := range 12 {
		now := noon.Add(time.Duration(i) * patience)
		snap, observed := brokenCluster(t, patchOf(`{`+idleWebhook+`,
			young: {kind: Pod, spec: {nodeName: n1}, status: {phase: Pending}, metadata: {name: young, namespace: eve, labels: {app: hook},
				creationTimestamp: "`+now.Add(-time.Second).Format(time.RFC3339)+`"}}}`))
		observed.Previous = r
		r = Find(snap, observed, now)
		if got := loud(r, "eve"); i == 0 && got != "" {
			t.Fatalf("a pod that has just started causes the problems %q", got)
		}
	}
	if loud(r, "eve") == "" {
		t.Error("the webhook has been down for long, and there is no problem")
	}
}

func TestProblemThatAffectsOthersHasAShareApart(t *testing.T) {
	own := &Finding{Key: keyOf(services, "eve", "dummy")}
	shared := &Finding{Key: keyOf(services, "eve", "api")}
	r := &Report{Findings: []*Finding{own, shared, {Key: keyOf(services, "shop", "web"), Parent: shared}}}
	if list := r.Problems(Everything, ""); len(list) != 2 || list[0].Share() == list[1].Share() {
		t.Errorf("got %d problems with the share %q, want two with different shares", len(list), list[0].Share())
	}
}

func TestNoRemedyLiftsTheTaintOfADistrustedNode(t *testing.T) {
	for _, effect := range []string{"NoSchedule", "NoExecute"} {
		r := broken(t, cases()["pod kept off by a taint"], patchOf("{n1: {spec: {taints: [{key: untrusted, effect: "+effect+"}]}}}"))
		problems := fmt.Sprint(r.Problems(Everything, "shop"))
		if isLifted := strings.Contains(problems, "untrusted:"+effect+"-"); isLifted != (effect == "NoSchedule") {
			t.Errorf("with the effect %s, the problems are %s", effect, problems)
		}
	}
}

// A node chooses the time in its condition, so it can have just become not ready for good.
func TestQuietNodeSilencesNoProblemOfOthers(t *testing.T) {
	const justNotReady = `spec: {taints: [{key: node.kubernetes.io/not-ready, effect: NoSchedule}]},
		status: {conditions: [{type: Ready, status: "False", lastTransitionTime: "2030-01-01T12:00:00Z"}]}`
	const ingressd = `n2: {` + justNotReady + `},
		daemon: {kind: DaemonSet, metadata: {name: ingressd, namespace: wherry-ingress}},
		proxy: {kind: Pod, spec: {nodeName: n2}, metadata: {name: proxy, namespace: wherry-ingress,
			ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: ingressd, uid: DaemonSet/ingressd, controller: true}]}}`
	const webhook = `n2: {` + justNotReady + `},
		server: {kind: Pod, metadata: {name: hook, namespace: policy, labels: {app: hook}}, spec: {nodeName: n2}},
		entry: {kind: Service, metadata: {name: hook, namespace: policy}, spec: {selector: {app: hook}}},
		hook: {kind: ValidatingWebhookConfiguration, metadata: {name: w},
			webhooks: [{name: w, clientConfig: {service: {namespace: policy, name: hook}}}]},
		deployment: {status: {conditions: [{type: ReplicaFailure, status: "True", lastTransitionTime: "2030-01-01T11:00:00Z",
			message: 'Internal error occurred: failed calling webhook "w": no endpoints'}]}}`
	for _, tt := range []struct{ name, like, changes, want string }{
		{"a certificate, while the node runs ingressd", "certificate not issued", ingressd, "node n2"},
		{"refused pods, while the node runs the webhook", "fine", webhook, "node n2"},
		{"backups on the node", "backups overdue", `series: {location: "n2:/backups"}, n2: {` + justNotReady + `}`, "node n2"},
		{"a pod without a node", "pod too large", `pod: {spec: {volumes: null}}, n2: {` + justNotReady + `}`, "node n2"},
		{"the node's own pods and claims", "fine", `n1: {` + justNotReady + `}`, ""},
	} {
		if got := loud(broken(t, cases()[tt.like], patchOf("{"+tt.changes+"}")), "shop"); got != tt.want {
			t.Errorf("%s: the problems are those of %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestLimitKeepsEveryNamespace(t *testing.T) {
	r := &Report{}
	for _, namespace := range []string{"eve", "eve", "eve", "shop"} {
		r.Findings = append(r.Findings, &Finding{Key: keyOf(pods, namespace, "p"), Critical: namespace == "eve"})
	}
	var got []string
	for _, p := range Limit(r.Problems(Everything, ""), 3) {
		got = append(got, p.Share())
	}
	if want := []string{"eve", "eve", "shop"}; !slices.Equal(got, want) {
		t.Errorf("the problems are of %q, want %q", got, want)
	}
}

func TestLyingNodeChangesNoProblemOfOthers(t *testing.T) {
	own := decodeAs[*corev1.Pod](patchOf(`{kind: Pod, metadata: {name: p, namespace: eve}, spec: {nodeName: n2, containers: [{name: c}]}}`))
	for _, lie := range lyingnode.All() {
		liar := lie.Node(decodeAs[*corev1.Node](healthy()["n2"]), decodeAs[*corev1.Node](healthy()["n1"]))
		lies := patch{"n2": liar, "own": lie.Pod(own)}
		for _, name := range []string{"fine with backups and a certificate", "container crashes", "node lost"} {
			if got, want := loud(broken(t, cases()[name], lies), "shop"), loud(broken(t, cases()[name]), "shop"); got != want {
				t.Errorf("%s, %s: the problems are those of %q, want %q", lie.Name, name, got, want)
			}
		}
	}
}

func TestLyingNodeOffersNoDataToClaimsOfOthers(t *testing.T) {
	liar := lyingnode.All()[0].Node(&corev1.Node{}, &corev1.Node{})
	lie := patchOf(fmt.Sprintf(`{n2: {metadata: {annotations: {%s: %q}}}}`,
		claims.UnclaimedAnnotation, liar.Annotations[claims.UnclaimedAnnotation]))
	remedies := func(r *Report) (out []string) {
		for _, f := range r.Findings {
			if f.Namespace == "shop" && f.Remedy != nil {
				out = append(out, f.Reason+": "+f.Remedy.String())
			}
		}
		return out
	}
	recreated := readYAML[map[string]patch]("edges.yaml")["claim has begun empty"]
	blocked := cases()["new claim needs the space of its predecessor"]
	cordoned := patchOf(`{n2: {spec: {unschedulable: true}}}`)
	for _, fault := range []patch{recreated, blocked} {
		want := remedies(broken(t, fault, cordoned))
		if got := remedies(broken(t, fault, cordoned, lie)); len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("the remedies are %q, want %q", got, want)
		}
	}
}

func TestRemedySelectsOnlyTheReportingNodesData(t *testing.T) {
	recreated := readYAML[map[string]patch]("edges.yaml")["claim has begun empty"]
	for _, volume := range []string{"pvc-of-another-node", "last-backup"} {
		for _, state := range []string{`"retained":true`, `"deleted":"2030-01-01T11:00:00Z"`} {
			data := fmt.Sprintf(`{"data":[{"volume":%q,"namespace":"shop","claim":"data","bytes":9,%s}]}`, volume, state)
			lie := patchOf(fmt.Sprintf(`{n1: {metadata: {annotations: {%s: %q}}}}`, claims.UnclaimedAnnotation, data))
			restores := broken(t, recreated, lie).restores
			if len(restores) == 0 {
				t.Errorf("%s: no restore is offered", data)
			}
			for command, request := range restores {
				if want := volume + "@n1"; request.Point != want || !strings.Contains(command, want) {
					t.Errorf("%s: %q is planned with the point %q, want %q in both", data, command, request.Point, want)
				}
			}
		}
	}
}

func TestForgedEventChangesNoProblem(t *testing.T) {
	event := func(name, source, at string) patch {
		return patchOf(`{pod: {status: {startTime: "2030-01-01T11:00:00Z"}},
			` + name + `: {kind: Event, metadata: {name: ` + name + `}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning,
			reason: VolumeConditionAbnormal, lastTimestamp: "2030-01-01T` + at + `:00Z", message: damaged, source: ` + source + `}}`)
	}
	genuine := event("earlier", "{component: kubelet, host: n1}", "12:00")
	for _, forger := range []string{"{component: kubelet, host: n2}", "{component: ingressd, host: n1}"} {
		if got := loud(broken(t, event("later", forger, "12:00")), "shop"); got != "" {
			t.Errorf("an Event of %s causes problems of %q", forger, got)
		}
		if loud(broken(t, genuine, event("later", forger, "01:00")), "shop") == "" {
			t.Errorf("an Event of %s hides the claim's problem", forger)
		}
	}
}

func TestEventsCountOnlyFromTheObjectsNode(t *testing.T) {
	for node, wantProblem := range map[string]bool{"n1": true, "n2": false} {
		r := broken(t, patchOf(`{pod: {status: {startTime: "2030-01-01T11:00:00Z"}},
			event: {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning,
			reason: VolumeConditionAbnormal, lastTimestamp: "2030-01-01T12:00:00Z", message: damaged,
			source: {component: kubelet, host: `+node+`}}}`))
		if got := loud(r, "shop"); (got != "") != wantProblem {
			t.Errorf("after an Event of %s, the problems are those of %q", node, got)
		}
	}
}

func TestLargeProblemsFitIntoAResponse(t *testing.T) {
	r := &Report{}
	for range 400 {
		root := &Finding{Key: keyOf(pods, "eve", "p"), Critical: true}
		r.Findings = append(r.Findings, root)
		for i := range maxConsequences {
			r.Findings = append(r.Findings, &Finding{Key: keyOf(pods, "eve", fmt.Sprintf("%01000d", i)), Parent: root})
		}
	}
	r.Findings = append(r.Findings, &Finding{Key: keyOf(pods, "shop", "p")})
	list := Limit(r.Problems(Everything, ""), 500)
	size := 0
	for _, p := range list {
		size += proto.Size(p.Problem)
	}
	if last := list[len(list)-1].Share(); size > 2<<20 || last != "shop" {
		t.Errorf("the problems have %d bytes, and the last is of %s; want at most 2 MiB, and shop", size, last)
	}
}

func TestRemedyOfACanaryIsShort(t *testing.T) {
	annotations := patch{}
	for i := range 3000 {
		annotations[fmt.Sprintf("wherry.dev/canary%050d", i)] = ""
	}
	r := broken(t, cases()["ingress that is a canary alone"], patch{"ingress": patch{"metadata": patch{"annotations": annotations}}})
	p := r.Problems(Everything, "")[0]
	if size := proto.Size(p.Problem); size > 16<<10 || !strings.Contains(p.Remedy.GetCommand(), "/canary- ") {
		t.Errorf("the problem has %d bytes and the remedy %.100q; want a promotion within 16 KiB", size, p.Remedy.GetCommand())
	}
}

// All namespaces wait for one search.
func TestManyReferencesDelayNoSearch(t *testing.T) {
	const n = 3000
	var env []any
	data := patch{}
	for i := range n {
		data[fmt.Sprint(i)] = ""
		env = append(env, patch{"valueFrom": patch{"configMapKeyRef": patch{"name": "many", "key": fmt.Sprint(i)}}})
	}
	var before, after runtime.MemStats
	broken(t) // loads the kinds
	runtime.ReadMemStats(&before)
	broken(t, cases()["container without its Secret"], patch{
		"many": patch{"kind": "ConfigMap", "metadata": patch{"name": "many"}, "data": data},
		"pod":  patch{"spec": patch{"containers": []any{patch{"name": "main", "env": env}}}},
	})
	runtime.ReadMemStats(&after)
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 100 {
		t.Errorf("a pod with %d references takes %d MiB of allocations, want at most 100", n, mib)
	}
}

// A namespace can have thousands of hosts, which share an Ingress, its Events and a certificate.
func TestManyHostsDelayNoSearch(t *testing.T) {
	const n = 500
	var hosts []any
	for i := range n {
		hosts = append(hosts, fmt.Sprintf("h%d.example.com", i))
	}
	spec := patchOf(`{rules: null, defaultBackend: {service: {name: web, port: {number: 80}}}}`)
	spec["tls"] = []any{patch{"hosts": hosts, "secretName": "tls"}}
	manyHosts := patch{"ingress": patch{"spec": spec}}
	forged := patch{}
	for i := range 1000 {
		forged[fmt.Sprint("event ", i)] = patchOf(fmt.Sprintf(`{kind: Event, metadata: {name: e%d}, involvedObject: {uid: Ingress/web},
			type: Warning, reason: CertificateFailed, source: {component: kubelet, host: n1}}`, i))
	}
	long := patchOf(`{kind: Event, metadata: {name: e}, involvedObject: {uid: Ingress/web}, type: Warning, reason: CertificateFailed,
		lastTimestamp: "2030-01-01T12:00:00Z", message: ` + strings.Repeat("x", 100<<10) + `}`)
	large := patch{"metadata": patch{"annotations": patch{Silence: "true", "padding": strings.Repeat("x", 250<<10)}}}
	broken(t) // loads the kinds
	for _, tt := range []struct {
		name    string
		changes patch
	}{
		{"a large certificate", patch{"certificate": patch{"days": 3, "names": slices.Repeat([]string{"*.example.com"}, 3000)}}},
		{"forged Events", forged},
		{"a long Event", patch{"event": long}},
		{"a large Ingress that is silenced", patch{"ingress": large}},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := broken(t, cases()["certificate not issued"], manyHosts, tt.changes)
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 60 || len(r.Certificates) != n {
			t.Errorf("%s: %d hosts take %d MiB of allocations, want %d hosts and at most 60 MiB", tt.name, len(r.Certificates), mib, n)
		}
	}
}

func TestChainOfOwnersDelaysNoSearch(t *testing.T) {
	chain := patch{}
	for i := range 2 * maxTerminating {
		chain[fmt.Sprint("event ", i)] = patchOf(fmt.Sprintf(`{kind: Event, metadata: {name: e%04d, finalizers: [example.com/hold],
			deletionTimestamp: "2030-01-01T11:00:00Z", ownerReferences: [{uid: Event/e%04d}]}}`, i, i-1))
	}
	longest := 0
	for _, f := range broken(t, chain).Findings {
		depth := 0
		for ; f.Parent != nil; f = f.Parent {
			depth++
		}
		longest = max(longest, depth)
	}
	if longest < 2 || longest > maxTerminating+1 {
		t.Errorf("a finding has %d causes above it", longest)
	}
}

// The cache of compiled selectors is small, so every search compiles the selectors of waiting pods again.
func TestCompilingSelectorsDelaysNoSearch(t *testing.T) {
	x := &deviceIndex{
		classes: map[string]*resourcev1.DeviceClass{"gpu": {}},
		slices:  []*resourcev1.ResourceSlice{{Spec: resourcev1.ResourceSliceSpec{Devices: []resourcev1.Device{{Name: "d"}}}}},
	}
	var unknown []bool
	for i := range 5 {
		text := fmt.Sprint("[", strings.Repeat("1,", 4000), i, "].size() > 0") // its evaluation costs next to nothing
		selectors := []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: text}}}
		unknown = append(unknown, x.survey(resourcev1.DeviceSubRequest{DeviceClassName: "gpu", Selectors: selectors}, false).unknown)
	}
	want := []bool{false, false, false, false, true}
	if !slices.Equal(unknown, want) {
		t.Errorf("of five requests with long selectors, the search has skipped %v, want %v", unknown, want)
	}
}

func withIngressd() patch {
	return patchOf(`{home: {kind: Namespace, metadata: {name: wherry-ingress}},
		proxy: {kind: Pod, metadata: {name: proxy, namespace: wherry-ingress, labels: {app.kubernetes.io/name: ingressd}},
			spec: {nodeName: n1}, status: {phase: Running, podIP: 10.244.0.9, conditions: [{type: Ready, status: "True"}]}},
		service: {spec: {ports: [{port: 80, targetPort: 8080, protocol: TCP}]}}}`)
}

func TestNamedPortsDelayNoSearch(t *testing.T) {
	const n = 1000
	var containers, ports []any
	for i := range n {
		containers = append(containers, patch{"name": fmt.Sprint("c", i)})
		ports = append(ports, patch{"port": fmt.Sprint("p", i)})
	}
	var before, after runtime.MemStats
	broken(t) // loads the kinds
	runtime.ReadMemStats(&before)
	r := broken(t, withIngressd(), patch{
		"pod": patch{"spec": patch{"containers": containers}, "status": patch{"podIP": "10.244.0.2"}},
		"policy": patch{"kind": "NetworkPolicy", "metadata": patch{"name": "p"},
			"spec": patch{"policyTypes": []any{"Ingress"}, "ingress": []any{patch{"ports": ports}}}},
	})
	runtime.ReadMemStats(&after)
	if !slices.ContainsFunc(r.Findings, func(f *Finding) bool { return f.Reason == "BlockedByPolicy" }) {
		t.Error("the policy is not reported")
	}
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 100 {
		t.Errorf("%d named ports and containers take %d MiB of allocations, want at most 100", n, mib)
	}
}

func TestLargePoliciesEndOnlyTheirNamespacesCheck(t *testing.T) {
	closed := patchOf(`{pod: {metadata: {labels: {closed: x}}, status: {podIP: 10.244.0.2}},
		policy: {kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {matchLabels: {closed: x}}, policyTypes: [Ingress]}}}`)
	cluster := merged(merged(healthy(), withIngressd()), closed).(patch)
	for _, name := range []string{"pod", "policy", "service", "slice", "ingress"} {
		cluster["zoo "+name] = merged(cluster[name], patchOf(`{metadata: {namespace: zoo, ownerReferences: null}}`))
	}
	zoo := patchOf(`{zoo: {kind: Namespace, metadata: {name: zoo}}, zoo ingress: {metadata: {name: zoo}, spec: {rules: [{host: zoo.example.com,
		http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}}`)
	cluster["large"] = patchOf(`{kind: NetworkPolicy, metadata: {name: large},
		spec: {podSelector: {matchLabels: {a: ` + strings.Repeat("x", maxPolicyWork/200) + `}}}}`)
	for _, tt := range []struct {
		open int // pods that are checked before the closed pod
		want []string
	}{{190, []string{"shop", "zoo"}}, {210, []string{"zoo"}}} {
		open := patch{}
		for i := range tt.open {
			name := fmt.Sprint("a", i)
			open[name] = patchOf(`{kind: Pod, metadata: {name: ` + name + `, labels: {app: web}}, spec: {nodeName: n1},
				status: {phase: Running, podIP: 10.244.0.3, conditions: [{type: Ready, status: "True"}]}}`)
		}
		var got []string
		for _, f := range broken(t, cluster, zoo, open).Findings {
			if f.Reason == "BlockedByPolicy" {
				got = append(got, f.Namespace)
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, tt.want) {
			t.Errorf("with %d open pods, the policies of %q are reported, want %q", tt.open, got, tt.want)
		}
	}
}

func TestFailingContainersDelayNoSearch(t *testing.T) {
	env := slices.Repeat([]any{patchOf(`{valueFrom: {secretKeyRef: {name: login, key: user}}}`)}, 10)
	var containers, statuses []any
	for i := range 500 {
		name := fmt.Sprint("c", i)
		containers = append(containers, patch{"name": name, "env": env})
		statuses = append(statuses, patch{"name": name, "state": patch{"waiting": patch{"reason": "CreateContainerConfigError"}}})
	}
	var before, after runtime.MemStats
	broken(t) // loads the kinds
	runtime.ReadMemStats(&before)
	broken(t, cases()["container without its Secret"], patch{
		"pod": patch{"spec": patch{"containers": containers}, "status": patch{"containerStatuses": statuses}},
	})
	runtime.ReadMemStats(&after)
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 200 {
		t.Errorf("500 failing containers take %d MiB of allocations, want at most 200", mib)
	}
}

// A few large objects exceed the cache of decoded objects, and any number of small objects can refer to them.
func TestSharedObjectsDelayNoSearch(t *testing.T) {
	const n = 200
	padding := patch{"metadata": patch{"annotations": patch{"padding": strings.Repeat("x", 250<<10)}}}
	const pod = `kind: Pod, metadata: {name: large, labels: {app: large}}, spec: {nodeName: n1}`
	const deployment = `kind: Deployment, metadata: {name: large}`
	const owned = `ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: large, uid: Deployment/large, controller: true}]`
	broken(t) // loads the kinds
	for _, tt := range []struct{ name, large, small string }{
		{"pods and their ConfigMap", `kind: ConfigMap, metadata: {name: large}`, `kind: Pod, metadata: {name: NAME},
			spec: {nodeName: n1, containers: [{name: c, envFrom: [{configMapRef: {name: large}}]}]},
			status: {containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError}}}]}`},
		{"pods and their workload", deployment, `kind: Pod, metadata: {name: NAME, ` + owned + `}`},
		{"Jobs and their owner", deployment, `kind: Job, metadata: {name: NAME, ` + owned + `}`},
		{"autoscalers and their workload", deployment, `kind: HorizontalPodAutoscaler, metadata: {name: NAME},
			spec: {scaleTargetRef: {kind: Deployment, name: large}}, status: {conditions: [{type: ScalingActive, status: "False"}]}`},
		{"Services and their pod", pod, `kind: Service, metadata: {name: NAME}, spec: {selector: {app: large}}`},
		{"deleted claims and any pod", pod,
			`kind: PersistentVolumeClaim, metadata: {name: NAME, deletionTimestamp: "2030-01-01T11:00:00Z"}`},
		{"pending claims and any volume", `kind: PersistentVolume, metadata: {name: large}`,
			`kind: PersistentVolumeClaim, metadata: {name: NAME}, spec: {volumeName: missing}`},
	} {
		objects := patch{"large": merged(patchOf("{"+tt.large+"}"), padding)}
		for i := range n {
			name := fmt.Sprint("small", i)
			objects[name] = patchOf("{" + strings.ReplaceAll(tt.small, "NAME", name) + "}")
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		broken(t, objects)
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 35 {
			t.Errorf("%s: %d objects take %d MiB of allocations, want at most 35", tt.name, n, mib)
		}
	}
}

func TestPodOfAnotherNamespaceServesNoWorkload(t *testing.T) {
	eve := patchOf(`{eve: {kind: Pod, spec: {nodeName: n2, containers: [{name: c}]},
		metadata: {name: p, namespace: eve, ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: Deployment/web}]},
		status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}}`)
	unpublished := patchOf(`{service: null, ingress: null}`)
	want := broken(t, cases()["container crashes"], unpublished).Problems(Everything, "shop")
	got := broken(t, cases()["container crashes"], unpublished, eve).Problems(Everything, "shop")
	if len(got) != 1 || got[0].Severity != want[0].Severity {
		t.Errorf("the problems are %v, want %v", got, want)
	}
}
