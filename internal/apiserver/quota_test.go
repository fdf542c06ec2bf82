package apiserver_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// used returns the counted usage of a quota, with the resources in order. The status shows this usage
// after the controller has run, or after touch has made the server recount.
func (c *cluster) used(name string, touch bool) string {
	c.t.Helper()
	obj, err := c.get("resourcequotas", "demo", name)
	if err != nil {
		c.t.Fatal(err)
	}
	q := obj.(*corev1.ResourceQuota).DeepCopy()
	if touch {
		q.ResourceVersion, q.Status.Used = "", nil
		q = c.must(c.update("resourcequotas", q, "status")).(*corev1.ResourceQuota)
		return quantities(q.Status.Used)
	}
	r, ok := c.snapshot().Get(api.Key{Resource: "quotausage.internal.wherry", Namespace: "demo", Name: name})
	if !ok {
		return "nothing"
	}
	counters, err := store.Counters(r)
	if err != nil {
		c.t.Fatal(err)
	}
	return fmt.Sprint(counters)
}

func quantities(l corev1.ResourceList) string {
	out := map[string]string{}
	for name, q := range l {
		out[string(name)] = q.String()
	}
	return fmt.Sprint(out)
}

func quotaPod(name, more string) string {
	return `{metadata: {name: ` + name + `}, spec: {` + more +
		` containers: [{name: a, image: a:1, resources: {requests: {cpu: 500m, memory: 64Mi}}}]}}`
}

func TestQuotaIsEnforced(t *testing.T) {
	both(t, func(t *testing.T, c *cluster) {
		c.must(c.create("pods", "demo", quotaPod("old", "")))
		q := c.must(c.create("resourcequotas", "demo",
			`{metadata: {name: q}, spec: {hard: {pods: 3, requests.cpu: 1200m, count/configmaps: 1, services.nodeports: 2}}}`)).(*corev1.ResourceQuota)
		if got := quantities(q.Status.Used); got != "map[count/configmaps:0 pods:1 requests.cpu:500m services.nodeports:0]" ||
			quantities(q.Status.Hard) != quantities(q.Spec.Hard) {
			t.Errorf("a new quota has used %s, hard %s", got, quantities(q.Status.Hard))
		}
		const refused = "is forbidden: exceeded quota: q, requested: "
		for _, step := range []struct{ resource, text, refused string }{
			{"pods", quotaPod("a", ""), ""},
			{"pods", quotaPod("b", ""), `pods "b" ` + refused + "requests.cpu=500m, used: requests.cpu=1, limited: requests.cpu=1200m"},
			{"pods", `{metadata: {name: b}, spec: {containers: [{name: b, image: a:1}, {name: a, image: a:1}]}}`,
				`pods "b" is forbidden: failed quota: q: must specify requests.cpu for: a,b`},
			{"configmaps", `metadata: {name: a}`, ""},
			{"configmaps", `metadata: {name: b}`,
				`configmaps "b" ` + refused + "count/configmaps=1, used: count/configmaps=1, limited: count/configmaps=1"},
			{"secrets", `metadata: {name: b}`, ""},
			{"services", `{metadata: {name: a}, spec: {type: NodePort, ports: [{name: a, port: 1}]}}`, ""},
			{"services", `{metadata: {name: b}, spec: {type: NodePort, ports: [{name: a, port: 1}, {name: b, port: 2}]}}`,
				`services "b" ` + refused + "services.nodeports=2, used: services.nodeports=1, limited: services.nodeports=2"},
		} {
			_, err := c.create(step.resource, "demo", step.text)
			if step.refused == "" && err != nil || step.refused != "" &&
				(!errors.Is(err, apierr.ErrForbidden) || err.Error() != step.refused) {
				t.Errorf("%s %s: %v, want %q", step.resource, step.text, err, step.refused)
			}
		}
		if got := c.used("q", false); got != "map[count/configmaps:1 pods:2 requests.cpu:1000 services.nodeports:1]" {
			t.Errorf("used %s", got)
		}
		// A pod that ends no longer counts, nor do deleted objects.
		obj, err := c.get("pods", "demo", "a")
		if err != nil {
			t.Fatal(err)
		}
		pod := obj.(*corev1.Pod).DeepCopy()
		pod.Status.Phase = corev1.PodSucceeded
		c.must(c.update("pods", pod, "status"))
		for _, at := range [][2]string{{"pods", "old"}, {"pods", "a"}, {"configmaps", "a"}, {"services", "a"}} {
			if _, err := c.delete(at[0], "demo", at[1], grace(0)); err != nil {
				t.Fatal(err)
			}
		}
		want := "map[count/configmaps:0 pods:0 requests.cpu:0 services.nodeports:0]"
		if got := c.used("q", false); got != want {
			t.Errorf("after the deletes: used %s", got)
		}
		if got := c.used("q", true); got != want {
			t.Errorf("counted again: %s", got)
		}
		if _, err := c.delete("resourcequotas", "demo", "q", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		for range c.snapshot().Scan("quotausage.internal.wherry", "", api.Key{}) {
			t.Error("the counters of a deleted quota remain")
		}
	})
}

// TestStorageQuota checks that new claims and growing ones need room in the quota, also in that of their class.
func TestStorageQuota(t *testing.T) {
	c := local(t)
	c.must(c.create("storageclasses.storage.k8s.io", "", `{metadata: {name: disk}, provisioner: x, allowVolumeExpansion: true}`))
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q},
spec: {hard: {requests.storage: 10Gi, disk.storageclass.storage.k8s.io/requests.storage: 5Gi, persistentvolumeclaims: 3}}}`))
	claim := func(name, class, size string) error {
		_, err := c.create("persistentvolumeclaims", "demo", fmt.Sprintf(`{metadata: {name: %s},
spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}}`, name, class, size))
		return err
	}
	if err := errors.Join(claim("a", "disk", "3Gi"), claim("b", "other", "5Gi")); err != nil {
		t.Fatal(err)
	}
	if err := claim("c", "other", "3Gi"); err == nil ||
		!strings.Contains(err.Error(), "requested: requests.storage=3Gi, used: requests.storage=8Gi") {
		t.Errorf("a claim beyond the quota: %v", err)
	}
	obj, err := c.get("persistentvolumeclaims", "demo", "a")
	if err != nil {
		t.Fatal(err)
	}
	a := obj.(*corev1.PersistentVolumeClaim).DeepCopy()
	a.Status.Phase = corev1.ClaimBound
	a = c.must(c.update("persistentvolumeclaims", a, "status")).(*corev1.PersistentVolumeClaim).DeepCopy()
	for _, step := range [][2]string{
		{"6Gi", "exceeded quota: q, requested: disk.storageclass.storage.k8s.io/requests.storage=3Gi,requests.storage=3Gi"}, {"5Gi", ""},
	} {
		size, want := step[0], step[1]
		a.ResourceVersion, a.Spec.Resources.Requests = "", corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
		if _, err := c.update("persistentvolumeclaims", a, ""); want == "" && err != nil || want != "" &&
			(err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("grown to %s: %v, want %q", size, err, want)
		}
	}
	obj, err = c.get("persistentvolumeclaims", "demo", "a")
	if err != nil {
		t.Fatal(err)
	}
	a = obj.(*corev1.PersistentVolumeClaim).DeepCopy()
	a.Status.AllocatedResources = a.Spec.Resources.Requests.DeepCopy()
	a = c.must(c.update("persistentvolumeclaims", a, "status")).(*corev1.PersistentVolumeClaim).DeepCopy()
	a.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("4Gi")
	c.must(c.update("persistentvolumeclaims", a, ""))
	if err := claim("c", "other", "1Gi"); err == nil || !strings.Contains(err.Error(), "used: requests.storage=10Gi") {
		t.Errorf("a claim for the space of a request that was lowered after its disk had grown: %v", err)
	}
}

// TestQuotaUnderLoad creates more objects at the same time than the quota allows. Exactly as many as it
// allows succeed, and the others get its error, not a conflict.
func TestQuotaUnderLoad(t *testing.T) {
	both(t, func(t *testing.T, c *cluster) {
		c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {count/secrets: 7}}}`))
		var done atomic.Int64
		var all sync.WaitGroup
		for i := range 30 {
			all.Go(func() {
				_, err := c.create("secrets", "demo", fmt.Sprintf(`metadata: {name: s%d}`, i))
				switch {
				case err == nil:
					done.Add(1)
				case !strings.HasSuffix(err.Error(),
					"is forbidden: exceeded quota: q, requested: count/secrets=1, used: count/secrets=7, limited: count/secrets=7"):
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := c.snapshot().Count("secrets", "demo"); done.Load() != 7 || n != 7 {
			t.Errorf("%d creates succeeded and %d secrets exist, want 7", done.Load(), n)
		}
	})
}

// TestQuotaChanges checks that new limits apply at once, to existing objects.
func TestQuotaChanges(t *testing.T) {
	c := local(t)
	c.must(c.create("secrets", "demo", `metadata: {name: a}`))
	c.must(c.create("secrets", "demo", `metadata: {name: b}`))
	v, err := c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {count/secrets: 0, resourcequotas: 5}}}`)
	q := c.must(v, err).(*corev1.ResourceQuota)
	next := q.DeepCopy()
	next.ResourceVersion, next.Spec.Hard["count/secrets"] = "", resource.MustParse("3")
	v, err = c.update("resourcequotas", next, "")
	q = c.must(v, err).(*corev1.ResourceQuota)
	if len(v.Warnings) > 0 {
		t.Errorf("warnings about an enforced quota: %q", v.Warnings)
	}
	if got := quantities(q.Status.Used); got != "map[count/secrets:2 resourcequotas:1]" {
		t.Errorf("used %s", got)
	}
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: second}, spec: {hard: {secrets: 1}}}`))
	if got := c.used("q", false) + c.used("second", false); got != "map[count/secrets:2 resourcequotas:2]map[secrets:2]" {
		t.Errorf("used %s", got)
	}
	_, err = c.create("secrets", "demo", `metadata: {name: c}`)
	wants(t, err, apierr.ErrForbidden,
		`secrets "c" is forbidden: exceeded quota: second, requested: secrets=1, used: secrets=2, limited: secrets=1`)
	// The usage is checked in a dry run, too, which counts nothing.
	_, err = c.api.Create(t.Context(), admin, c.at("secrets", "demo", "", ""), c.read("secrets", `metadata: {name: c}`),
		api.WriteOptions{DryRun: true})
	wants(t, err, apierr.ErrForbidden, `secrets "c" is forbidden: exceeded quota: second`)
}

// TestQuotaKeys checks that a second object is refused by each of the less common keys.
func TestQuotaKeys(t *testing.T) {
	const pod = `{metadata: {name: %s}, spec: {containers: [{name: a, image: a:1,
		resources: {limits: {ephemeral-storage: 1Gi, example.com/gpu: 1, hugepages-2Mi: 2Mi, memory: 1Gi}}}]}}`
	for _, tt := range []struct{ key, limit, resource, text string }{
		{"services", "1", "services", `{metadata: {name: %s}, spec: {ports: [{port: 1}]}}`},
		{"services.nodeports", "1", "services", `{metadata: {name: %s}, spec: {type: NodePort, ports: [{port: 1}]}}`},
		{"services.loadbalancers", "1", "services", `{metadata: {name: %s}, spec: {type: LoadBalancer, ports: [{port: 1}]}}`},
		{"requests.ephemeral-storage", "1Gi", "pods", pod},
		{"limits.ephemeral-storage", "1Gi", "pods", pod},
		{"requests.example.com/gpu", "1", "pods", pod},
		{"hugepages-2Mi", "2Mi", "pods", pod},
	} {
		c := local(t)
		c.must(c.create("resourcequotas", "demo", fmt.Sprintf(`{metadata: {name: q}, spec: {hard: {%s: %s}}}`, tt.key, tt.limit)))
		c.must(c.create(tt.resource, "demo", fmt.Sprintf(tt.text, "a")))
		_, err := c.create(tt.resource, "demo", fmt.Sprintf(tt.text, "b"))
		wants(t, err, apierr.ErrForbidden,
			fmt.Sprintf(`%s "b" is forbidden: exceeded quota: q, requested: %s=%s, used: %[2]s=%[3]s`, tt.resource, tt.key, tt.limit))
	}
}

// TestQuotaOfAttributesClasses checks that a claim counts for both classes while its class changes.
func TestQuotaOfAttributesClasses(t *testing.T) {
	c := local(t)
	for _, class := range []string{"gold", "silver"} {
		c.must(c.create("resourcequotas", "demo", fmt.Sprintf(`{metadata: {name: %s}, spec: {hard: {persistentvolumeclaims: 1},
			scopeSelector: {matchExpressions: [{scopeName: VolumeAttributesClass, operator: In, values: [%[1]s]}]}}}`, class)))
	}
	claim := c.must(c.create("persistentvolumeclaims", "demo", `{metadata: {name: a},
		spec: {volumeAttributesClassName: gold, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`))
	for _, step := range [][3]string{{"status", "gold", "1 0"}, {"", "silver", "1 1"}, {"status", "silver", "0 1"}} {
		next := claim.(*corev1.PersistentVolumeClaim).DeepCopy()
		next.Status.Phase, next.Status.CurrentVolumeAttributesClassName = corev1.ClaimBound, &step[1]
		next.Spec.VolumeAttributesClassName = &step[1]
		claim = c.must(c.update("persistentvolumeclaims", next, step[0]))
		got := strings.NewReplacer("map[persistentvolumeclaims:", "", "]", "").
			Replace(c.used("gold", false) + " " + c.used("silver", false))
		if got != step[2] {
			t.Errorf("%q: gold and silver count %s", step, got)
		}
	}
}

func TestQuotaOfDevices(t *testing.T) {
	c := local(t)
	const claims, name = "resourceclaims.resource.k8s.io", "gpu.deviceclass.resource.k8s.io/devices"
	c.must(c.create(claims, "demo", `{metadata: {name: a}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}},
		{name: b, firstAvailable: [{name: a, deviceClassName: gpu, count: 3}, {name: b, deviceClassName: gpu, count: 2}]}]}}}`))
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {`+name+`: 10}}}`))
	_, err := c.create(claims, "demo",
		`{metadata: {name: b}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, allocationMode: All}}]}}}`)
	wants(t, err, apierr.ErrForbidden, claims+` "b" is forbidden: exceeded quota: q, requested: `+name+"=32, used: "+name+"=4")
}

// A pod that shrinks keeps its share of a quota until its node has applied the change.
func TestQuotaDuringResize(t *testing.T) {
	cpu := func(n string) *corev1.ResourceRequirements {
		list := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(n)}
		return &corev1.ResourceRequirements{Requests: list, Limits: list}
	}
	for _, podLevel := range []bool{false, true} {
		c := local(t)
		c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {requests.cpu: 4, limits.cpu: 4}}}`))
		spec := `containers: [{name: c, image: i, resources: {limits: {cpu: 3}}}]`
		if podLevel {
			spec = `resources: {limits: {cpu: 3}}, containers: [{name: c, image: i}]`
		}
		pod := c.must(c.create("pods", "demo", `{metadata: {name: a}, spec: {`+spec+`}}`)).(*corev1.Pod)
		step := func(subresource, n string, want int) {
			t.Helper()
			p := pod.DeepCopy()
			p.Status.AllocatedResources, p.Status.Resources = cpu(n).Requests, cpu(n)
			p.Status.Conditions = []corev1.PodCondition{
				{Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: corev1.PodReasonInfeasible},
			}
			if podLevel {
				p.Spec.Resources = cpu(n)
			} else {
				p.Spec.Containers[0].Resources = *cpu(n)
			}
			pod = c.must(c.update("pods", p, subresource)).(*corev1.Pod)
			if got := c.used("q", false); got != fmt.Sprintf("map[limits.cpu:%d requests.cpu:%[1]d]", want*1000) {
				t.Errorf("pod-level %v, %s of %s: used %s, want %d", podLevel, subresource, n, got, want)
			}
		}
		step("status", "3", 3)
		step("resize", "1", 3)
		step("status", "1", 1)
		step("resize", "2", 2)
		step("status", "5", 5)
	}
}

func TestQuotaLimitsTheSizeOfEvents(t *testing.T) {
	both(t, func(t *testing.T, c *cluster) {
		put := func(namespace, name string, size int) error {
			e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Message: strings.Repeat("x", size)}
			e.InvolvedObject.Namespace = namespace
			_, err := c.update("events", e, "") // creates a missing Event
			return err
		}
		const size = 512 << 10
		wants(t, put("demo", "small", 1), nil, "")
		for i := range 17 { // there is no limit without a quota
			wants(t, put("demo", fmt.Sprint(i), size), nil, "")
		}
		c.must(c.create("namespaces", "", `metadata: {name: quiet}`))
		for _, namespace := range []string{"demo", "quiet"} {
			c.must(c.create("resourcequotas", namespace, `{metadata: {name: q}, spec: {hard: {count/events: 1}}}`))
		}
		for _, name := range []string{"new", "small"} {
			wantsForbidden(t, put("demo", name, 100), "8 MiB of Events")
		}
		own := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "own"}}
		own.InvolvedObject.Namespace = "demo"
		if err := c.api.As(admin).PutEvents(t.Context(), []*corev1.Event{own}); err != nil {
			t.Errorf("an Event of Wherry in a namespace that clients have filled: %v", err)
		}
		wantsForbidden(t, put("quiet", "new", size), "may take 64 KiB")
		wants(t, put("quiet", "new", 60<<10), nil, "")
		labeled := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "quiet", Name: "new", Labels: map[string]string{}}}
		labeled.InvolvedObject.Namespace = "quiet"
		for i := range 2000 { // fewer bytes than the message, but more memory
			labeled.Labels[fmt.Sprint(i)] = ""
		}
		_, err := c.update("events", labeled, "")
		wantsForbidden(t, err, "may take 64 KiB")
		for i := range 3 {
			wants(t, put("demo", fmt.Sprint(i), 1), nil, "")
		}
		wants(t, put("demo", "new", 100), nil, "")
	})
}

// Problems such as ClaimDamaged and PodsRefused are known only from Events.
func TestNodeCannotDisplaceTheEventsOfOthers(t *testing.T) {
	c := local(t)
	event := func(name, component string, size int) *corev1.Event {
		e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name}, Message: strings.Repeat("x", size)}
		e.InvolvedObject.Namespace = "demo"
		e.Source.Component = component
		e.Type = corev1.EventTypeWarning
		return e
	}
	const batchSize = 16
	ingressd := api.User{Name: "system:serviceaccount:wherry-ingress:ingressd", Groups: admin.Groups}
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {count/pods: 20}}}`))
	// Each writer finds all its room, whatever the earlier writers have filled.
	for i, tt := range []struct {
		writer    api.User
		component string
	}{
		{node("n1"), "job-controller"},
		{ingressd, "ingressd"},
		{admin, "default-scheduler"},
		{admin, "job-controller"},
		{node("n2"), "kubelet"},
	} {
		var err error
		written := 0
		for ; err == nil && written < 1100; written += batchSize {
			var batch []*corev1.Event
			for n := range batchSize {
				batch = append(batch, event(fmt.Sprintf("e-%d-%d", i, written+n), tt.component, 16<<10))
			}
			err = c.api.As(tt.writer).PutEvents(t.Context(), batch)
		}
		if written < 900 || !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("%s sent %d Events of 16 KiB and got %v; want a refusal at 16 MiB", tt.writer.Name, written, err)
		}
	}
}

func TestQuotaLimitsTheMemoryOfObjects(t *testing.T) {
	both(t, func(t *testing.T, c *cluster) {
		text := func(name string, kib int) string {
			return `{metadata: {name: ` + name + `}, data: {a: ` + strings.Repeat("x", kib<<10) + `}}`
		}
		usedKiB := func() int64 {
			r, _ := c.snapshot().Get(api.Key{Resource: "quotausage.internal.wherry", Namespace: "demo", Name: "q"})
			counters, err := store.Counters(r)
			wants(t, err, nil, "")
			return counters["wherry.dev/object-memory"] >> 10
		}
		c.must(c.create("configmaps", "demo", text("older", 464)))
		c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {wherry.dev/object-memory: 1Mi}}}`))
		if got := usedKiB(); got < 400 || got > 402 {
			t.Errorf("an object of 464 KiB that is older than the quota counts as %d KiB, want about 400", got)
		}
		_, err := c.create("secrets", "demo", text("large", 1000))
		wantsForbidden(t, err, "exceeded quota: q, requested: wherry.dev/object-memory=")
		_, err = c.create("pods", "demo", `{metadata: {name: a}, spec: {containers: [{name: c, image: a:1, env: [`+
			strings.Repeat("{name: a, valueFrom: {secretKeyRef: {name: a, key: a}}},", 5000)+
			`], envFrom: [`+strings.Repeat("{secretRef: {name: a}},", 5000)+`]}]}}`)
		wantsForbidden(t, err, "wherry.dev/object-memory")

		c.must(c.create("configmaps", "demo", text("second", 664)))
		small := c.must(c.create("configmaps", "demo", text("small", 60))).(*corev1.ConfigMap).DeepCopy()
		small.Data["b"] = strings.Repeat("x", 40<<10)
		_, err = c.update("configmaps", small, "")
		wantsForbidden(t, err, "wherry.dev/object-memory")

		_, err = c.delete("configmaps", "demo", "second", metav1.DeleteOptions{})
		wants(t, err, nil, "")
		if got := usedKiB(); got < 399 || got > 402 {
			t.Errorf("after a deletion, %d KiB are used, want about 400", got)
		}
		grown := c.must(c.update("configmaps", small, "")).(*corev1.ConfigMap).DeepCopy()
		version := grown.ResourceVersion
		grown.ResourceVersion = ""
		grown.TypeMeta = metav1.TypeMeta{}
		if got := c.must(c.update("configmaps", grown, "")).GetResourceVersion(); got != version {
			t.Errorf("an update that changes nothing has led from version %s to %s", version, got)
		}
	})
}

func TestQuotaOnMemoryRefusesNoUpdateOfAController(t *testing.T) {
	c := local(t)
	service := c.must(c.create("services", "demo", `{metadata: {name: a, annotations: {a: `+strings.Repeat("x", 100<<10)+`}},
		spec: {type: LoadBalancer, ports: [{port: 80}]}}`)).(*corev1.Service)
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {wherry.dev/object-memory: "0"}}}`))
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{Hostname: strings.Repeat("x", 60)}}
	_, err := c.update("services", service.DeepCopy(), "status")
	wantsForbidden(t, err, "wherry.dev/object-memory")
	service.ResourceVersion = ""
	_, err = c.api.As(admin).UpdateStatus(t.Context(), service.DeepCopy())
	wants(t, err, nil, "")
	service.Finalizers = []string{"example.com/protection"}
	_, err = c.api.As(admin).Update(t.Context(), service)
	wants(t, err, nil, "")
	_, err = c.api.As(admin).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Namespace: "demo", Name: "a", Annotations: service.Annotations,
	}})
	wantsForbidden(t, err, "wherry.dev/object-memory")
}

func TestLocalPathCountsAsLocal(t *testing.T) {
	c := local(t)
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q},
spec: {hard: {local.storageclass.storage.k8s.io/requests.storage: 1Gi}}}`))
	_, err := c.create("persistentvolumeclaims", "demo", `{metadata: {name: a},
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}`)
	if err == nil || !strings.Contains(err.Error(), "exceeded quota") {
		t.Errorf("a claim of the class local-path beyond the quota of local: got %v, want a refusal", err)
	}
}

func TestNoPodUnderAQuotaRunsWithoutLimit(t *testing.T) {
	const refusal = "must specify limits.memory for: c"
	c := local(t)
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {limits.memory: 1Gi}}}`))
	create := func(ofPod, ofContainer string) (api.Value, error) {
		return c.create("pods", "demo",
			`{metadata: {generateName: p}, spec: {`+ofPod+` containers: [{name: c, image: a:1, resources: {`+ofContainer+`}}]}}`)
	}
	_, err := create("", "limits: {memory: 0}")
	wantsForbidden(t, err, refusal)
	_, err = create("resources: {requests: {cpu: 1m}},", "")
	wantsForbidden(t, err, refusal)
	c.must(create("resources: {limits: {memory: 64Mi}},", ""))

	pod := c.must(create("", "requests: {cpu: 1m, memory: 0}, limits: {memory: 64Mi}")).(*corev1.Pod).DeepCopy()
	pod.Spec.Containers[0].Resources.Limits[corev1.ResourceMemory] = resource.Quantity{}
	_, err = c.update("pods", pod, "resize")
	wantsForbidden(t, err, refusal)
}

func TestExampleConfinesATenant(t *testing.T) {
	c := local(t)
	example, err := os.ReadFile("../../examples/tenant.yaml")
	wants(t, err, nil, "")
	documents := strings.Split(string(example), "---\n")
	for i, resource := range []string{"resourcequotas", "resourcequotas", "resourcequotas", "limitranges"} {
		c.must(c.create(resource, "demo", documents[i]))
	}
	create := func(spec string) (api.Value, error) {
		return c.create("pods", "demo", `{metadata: {generateName: p}, spec: {containers: [{name: c, image: a:1}], `+spec+`}}`)
	}
	c.must(create(""))
	_, err = create("priorityClassName: system-node-critical")
	wantsForbidden(t, err, "no-priority")
	_, err = create(`affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
		[{labelSelector: {}, namespaceSelector: {}, topologyKey: kubernetes.io/hostname}]}}`)
	wantsForbidden(t, err, "no-affinity-to-others")

	c.must(c.create("nodes", "", `{metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}}`))
	_, err = c.create("services", "demo", `{metadata: {name: a}, spec: {externalIPs: [192.0.2.1], ports: [{port: 80}]}}`)
	wantsForbidden(t, err, "services.nodeports")
	service := c.must(c.create("services", "demo", `{metadata: {name: b}, spec: {ports: [{port: 80}]}}`)).(*corev1.Service)
	service.Spec.ExternalIPs = []string{"192.0.2.1"}
	_, err = c.update("services", service, "")
	wantsForbidden(t, err, "services.nodeports")
}

// wantsForbidden fails unless err is a refusal whose message contains a text.
func wantsForbidden(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want Forbidden with %q", err, text)
	}
}

// An object at the size limit gets its old managers back if the new managers do not fit.
func TestRestoredManagersAreNotRefunded(t *testing.T) {
	c := local(t)
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {wherry.dev/object-memory: 1600Ki}}}`))
	c.must(c.create("rolebindings.rbac.authorization.k8s.io", "demo", `{metadata: {name: e}, subjects: [{kind: User, name: jane}],
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:aggregate-to-edit"}}`))
	entry := func(manager, key string) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{Manager: manager, Operation: "Apply", APIVersion: "v1", FieldsType: "FieldsV1",
			FieldsV1: metav1.NewFieldsV1(`{"f:data":{"f:` + key + `":{}}}`)}
	}
	var many []metav1.ManagedFieldsEntry
	for i := range 76 {
		many = append(many, entry(fmt.Sprint("m", i), "a"))
	}
	put := func(size int, managers []metav1.ManagedFieldsEntry, dry bool) error {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "a", ManagedFields: managers}}
		for i := 0; i*4000 < size; i++ {
			owner := metav1.OwnerReference{APIVersion: "example.org/v1", Kind: "X", UID: types.UID(fmt.Sprint(i))}
			owner.Name = strings.Repeat("x", min(4000, size-i*4000))
			m.OwnerReferences = append(m.OwnerReferences, owner)
		}
		_, err := c.api.Update(t.Context(), jane, c.at("configmaps", "demo", "a", ""), m, api.WriteOptions{DryRun: dry})
		return err
	}
	c.must(c.create("configmaps", "demo", `metadata: {name: a}`))
	wants(t, put(1, many, false), nil, "")
	size := 1 << 20
	for step := 1 << 19; step > 8; step /= 2 {
		if put(size+step, nil, true) == nil {
			size += step
		}
	}
	wants(t, put(size, nil, false), nil, "")
	second := `{metadata: {name: b}, data: {a: ` + strings.Repeat("x", 700<<10) + `}}`
	if _, err := c.create("configmaps", "demo", second); err == nil {
		t.Fatal("the quota has room from the start")
	}
	for range 100 {
		_ = put(size, []metav1.ManagedFieldsEntry{entry("m", strings.Repeat("k", 5200))}, false) // a refusal is as good
	}
	if _, err := c.create("configmaps", "demo", second); err == nil || !strings.Contains(err.Error(), "object-memory") {
		t.Errorf("objects of %d and 700 KiB under a quota of 1600 KiB: got %v, want the quota's refusal", size>>10, err)
	}
}

func TestRelabeledEventNeedsRoom(t *testing.T) {
	c := local(t)
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {count/pods: 20}}}`))
	event := func(i int, component string) *corev1.Event {
		e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: fmt.Sprint("e", i)}}
		e.InvolvedObject.Namespace = "demo"
		e.Source.Component = component
		return e
	}
	for i := range 300 { // more than the 8 MiB of clients
		e := event(i, "job-controller")
		e.Message = strings.Repeat("x", 32<<10)
		wants(t, c.api.As(admin).PutEvents(t.Context(), []*corev1.Event{e}), nil, "")
	}
	c.must(c.update("events", event(0, "job-controller"), ""))
	if _, err := c.update("events", event(1, "kubelet"), ""); err == nil || !strings.Contains(err.Error(), "MiB of Events") {
		t.Errorf("got %v, want a refusal for lack of room", err)
	}
}
