package apiserver_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// eachField calls try for each field of a type, with a function that gives the field a value.
func eachField(t reflect.Type, path string, at func(reflect.Value) reflect.Value, try func(path string, set func(reflect.Value))) {
	leaf := func(value any) { try(path, func(v reflect.Value) { at(v).Set(reflect.ValueOf(value).Convert(t)) }) }
	switch {
	case t == reflect.TypeFor[metav1.Time]():
		leaf(metav1.Unix(1, 0))
	case t == reflect.TypeFor[metav1.MicroTime]():
		leaf(metav1.NewMicroTime(metav1.Unix(1, 0).Time))
	case t == reflect.TypeFor[resource.Quantity]():
		leaf(resource.MustParse("1"))
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ","); t.Field(i).IsExported() {
				eachField(t.Field(i).Type, strings.Trim(path+"."+name, "."), func(v reflect.Value) reflect.Value {
					return at(v).Field(i)
				}, try)
			}
		}
	case t.Kind() == reflect.Pointer:
		eachField(t.Elem(), path, func(v reflect.Value) reflect.Value {
			p := reflect.New(t.Elem())
			at(v).Set(p)
			return p.Elem()
		}, try)
	case t.Kind() == reflect.Slice:
		eachField(t.Elem(), path, func(v reflect.Value) reflect.Value {
			list := reflect.MakeSlice(t, 1, 1)
			at(v).Set(list)
			return list.Index(0)
		}, try)
	case t.Kind() == reflect.Map:
		try(path+"[x]", func(v reflect.Value) {
			m := reflect.MakeMap(t)
			at(v).Set(m)
			m.SetMapIndex(reflect.ValueOf("x").Convert(t.Key()), reflect.Zero(t.Elem()))
		})
	case t.Kind() == reflect.String:
		leaf("x")
	case t.Kind() == reflect.Bool:
		leaf(true)
	default:
		leaf(1)
	}
}

// TestNodeCannotWriteOtherFields sets and clears each field that is not listed for a write, and tries each write that is not listed.
func TestNodeCannotWriteOtherFields(t *testing.T) {
	byServer := strings.Fields("kind apiVersion metadata.name metadata.namespace metadata.uid metadata.resourceVersion " +
		"metadata.creationTimestamp metadata.generation metadata.managedFields")
	snap, allowed, tried := local(t).snapshot(), map[string]bool{}, 0
	refused := func(k *api.Kind, sub, op string, obj, old api.Object, want string) {
		t.Helper()
		tried++
		err := admission.RestrictNode(&admission.Request{Node: "n1", Kind: k, Subresource: sub, Operation: op, Object: obj, Old: old,
			Snapshot: snap})
		_, got, _ := strings.Cut(fmt.Sprint(err), "is not allowed to ")
		if apierr.KindOf(err) != apierr.ErrForbidden || got == "modify" || got == "" || !strings.HasPrefix(want, got) {
			t.Errorf("%s %s/%s: %v, want a refusal to %s", op, k.KeyResource(), sub, err, want)
		}
	}
	for _, w := range admission.NodeWrites() {
		resource, sub, _ := strings.Cut(w.Resource, "/")
		k, ok := kinds.Table().ByKey(resource)
		if !ok {
			t.Fatalf("%s is not served", resource)
		}
		var paths []string
		for _, op := range w.Operations {
			allowed[op+" "+resource+"/"+sub] = true
			eachField(reflect.TypeOf(k.New()).Elem(), "", reflect.Value.Elem, func(path string, set func(reflect.Value)) {
				paths = append(paths, path)
				if op == admission.Delete ||
					slices.ContainsFunc(slices.Concat(w.Fields, byServer), func(f string) bool { return within(path, f) }) {
					return
				}
				obj := k.New()
				set(reflect.ValueOf(obj))
				if op == admission.Create {
					refused(k, sub, op, obj, nil, "modify "+path)
					return
				}
				refused(k, sub, op, obj, k.New(), "modify "+path)
				refused(k, sub, op, k.New(), obj, "modify "+path)
			})
		}
		for _, f := range w.Fields {
			f, _, _ = strings.Cut(f, "[")
			if !slices.ContainsFunc(paths, func(path string) bool { return within(path, f) }) {
				t.Errorf("%s has no field %s", w.Resource, f)
			}
		}
	}
	for _, k := range kinds.Table().All() {
		for _, sub := range append([]api.Subresource{{}}, k.Subresources...) {
			for _, op := range []string{admission.Create, admission.Update, admission.Delete} {
				if k := k.Stored(); !k.Computed && !allowed[op+" "+k.KeyResource()+"/"+sub.Name] {
					refused(k, sub.Name, op, k.New(), k.New(), strings.ToLower(op)+" "+k.KeyResource()+"/"+sub.Name)
				}
			}
		}
	}
	if tried < 2000 {
		t.Errorf("only %d writes were tried", tried)
	}
}

func within(path, field string) bool {
	return path == field || strings.HasPrefix(path, field+".") || strings.HasPrefix(path, field+"[")
}

// TestNodeWrites sends the writes of noded, and those of an attacker with a node's key.
func TestNodeWrites(t *testing.T) {
	c, ctx := local(t), t.Context()
	const pvs, pvcs, csiNodes = "persistentvolumes", "persistentvolumeclaims", "csinodes.storage.k8s.io"
	patch := func(u api.User, resource, name, sub, body string) error {
		namespace := "demo"
		if resource == leases {
			namespace = corev1.NamespaceNodeLease
		}
		_, err := c.api.Patch(ctx, u, c.at(resource, namespace, name, sub), types.MergePatchType, []byte(body), api.WriteOptions{})
		return err
	}
	address := map[string]string{}
	for _, name := range []string{"n1", "n2"} {
		obj, err := c.api.As(node(name)).RegisterNode(ctx, wanted(name, map[string]string{corev1.LabelHostname: name}))
		if err != nil {
			t.Fatal(err)
		}
		address[name] = strings.Replace(obj.(*corev1.Node).Spec.PodCIDR, ".0/24", ".5", 1)
	}
	for name, host := range map[string]string{"data": "n1", "gone": "n1", "far": "n2"} {
		c.must(c.create(pvs, "", fmt.Sprintf(`{metadata: {name: %s, finalizers: [local.wherry.dev/data]}, spec: {capacity: {storage: 2Gi},
accessModes: [ReadWriteOnce], claimRef: {namespace: demo, name: %[1]s}, csi: {driver: local.wherry.dev, volumeHandle: %[1]s},
nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]}}}}`,
			name, host)))
	}
	for claim, volume := range map[string]string{"data": "data", "far": "far", "ask": "far"} {
		created := c.must(c.create(pvcs, "demo", fmt.Sprintf(`{metadata: {name: %s}, spec: {volumeName: %s, accessModes: [ReadWriteOnce],
resources: {requests: {storage: 2Gi}}}}`, claim, volume)))
		if claim == volume {
			wants(t, patch(admin, pvs, volume, "", `{"spec": {"claimRef": {"uid": "`+string(created.GetUID())+`"}}}`), nil, "")
			wants(t, patch(admin, pvcs, claim, "status", `{"status": {"phase": "Bound", "capacity": {"storage": "1Gi"},
"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}}`), nil, "")
		}
	}
	c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a}], volumes: [{name: a, persistentVolumeClaim: {claimName: data}},
{name: b, persistentVolumeClaim: {claimName: ask}}, {name: c, persistentVolumeClaim: {claimName: far}}]}}`, "n1")
	c.boundPod(`{metadata: {name: host}, spec: {hostNetwork: true, containers: [{name: a, image: a}]}}`, "n1")
	const excluded = corev1.LabelNodeExcludeBalancers
	wants(t, patch(admin, "nodes", "n1", "", `{"metadata": {"labels": {"`+excluded+`": "", "trusted": "no"}}}`), nil, "")
	wants(t, patch(admin, "nodes", "n1", "status", `{"status": {"conditions": [{"type": "Of another", "status": "True"}]}}`), nil, "")
	c.must(c.create(csiNodes, "", `{metadata: {name: n1}, spec: {drivers: []}}`))
	theirs := c.must(c.create("events", "demo", `{metadata: {name: e}, involvedObject: {namespace: demo}, source: {host: n2}}`))
	wants(t, patch(admin, "nodes", "n1", "", `{"spec": {"unschedulable": true}}`), nil, "")
	_, err := c.delete(pvs, "", "gone", metav1.DeleteOptions{})
	wants(t, err, nil, "")
	wants(t, patch(admin, pvcs, "data", "status", `{"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}}`), nil, "")
	resizeFails := func(state, message string) string {
		return `{"status": {"allocatedResourceStatuses": {"storage": "` + state + `"},
"conditions": [{"type": "NodeResizeError", "status": "True", "message": "` + message + `"}]}}`
	}
	const owner = `{"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "x", "uid": "1"}]}}`
	internal := func(ip string) string {
		return `{"status": {"addresses": [{"type": "InternalIP", "address": "` + ip + `"}]}}`
	}
	podIP := func(ip string) string { return `{"status": {"podIP": "` + ip + `", "podIPs": [{"ip": "` + ip + `"}]}}` }
	annotation := func(key, value string) string {
		return `{"metadata": {"annotations": {"` + key + `": "` + value + `"}}}`
	}
	for _, tt := range []struct{ resource, name, sub, body, refusal string }{
		{pvs, "data", "", `{"metadata": {"annotations": {"local.wherry.dev/has-data": "true"}}}`, ""},
		{pvs, "data", "", `{"metadata": {"annotations": {"local.wherry.dev/has-data": null}}}`, "anything but true"},
		{pvs, "data", "", `{"spec": {"claimRef": {"namespace": "shop", "name": "fresh"}, "mountOptions": ["commit=77"]}}`, "modify spec"},
		{pvs, "data", "", `{"metadata": {"annotations": {"local.wherry.dev/transfer": "{}"}}}`, "modify metadata.annotations"},
		{pvs, "data", "", `{"metadata": {"annotations": {"local.wherry.dev/copies": "n2"}}}`, "modify metadata.annotations"},
		{pvs, "data", "", `{"metadata": {"finalizers": ["kubernetes.io/pv-protection"]}}`, "metadata.finalizers"},
		{pvs, "gone", "", `{"metadata": {"finalizers": []}}`, "metadata.finalizers"},
		{pvs, "gone", "", `{"metadata": {"finalizers": ["kubernetes.io/pv-protection"]}}`, ""},
		{pvcs, "ask", "status", `{"status": {"phase": "Bound"}}`, "modify status.phase"},
		{pvcs, "ask", "status", `{"status": {"capacity": {"storage": "1Gi"}}}`, "not bound"},
		{pvcs, "data", "status", owner, "metadata.ownerReferences"},
		{pvcs, "data", "status", `{"status": {"capacity": {"storage": "900Ti"}}}`, "status.capacity"},
		{pvcs, "far", "status", `{"status": {"capacity": {"storage": "2Gi"}}}`, "on another node"},
		{pvcs, "data", "status", resizeFails("ControllerResizeInfeasible", "a"), "status.allocatedResourceStatuses"},
		{pvcs, "data", "status", resizeFails("NodeResizeInfeasible", strings.Repeat("a", 4097)), "status.conditions"},
		{pvcs, "data", "status", resizeFails("NodeResizeInfeasible", "too large"), ""},
		{pvcs, "data", "status", `{"status": {"capacity": {"storage": "2Gi"}, "conditions": [], "allocatedResourceStatuses": null}}`, ""},
		{pvcs, "data", "status", `{"status": {"conditions": [{"type": "Resizing", "status": "True"}]}}`, "status.conditions"},
		{pvcs, "data", "status", resizeFails("NodeResizeInfeasible", "nobody has asked"), "status.conditions"},
		{"nodes", "n1", "", `{"metadata": {"labels": {"a.io/zone": "a"}, "annotations": {"csi.volume.kubernetes.io/nodeid": "{}"}}}`, ""},
		{"nodes", "n1", "", `{"metadata": {"labels": {"kubernetes.io/hostname": "n2"}}}`, "anything but its name"},
		{"nodes", "n1", "", `{"metadata": {"labels": {"` + excluded + `": null}}}`, "change or remove the following labels"},
		{"nodes", "n1", "", `{"metadata": {"labels": {"trusted": "yes"}}}`, "change or remove the following labels"},
		{"nodes", "n1", "status", annotation("wherry.dev/ports-in-use", "80/TCP,53/UDP"), ""},
		{"nodes", "n1", "status", annotation("wherry.dev/ports-in-use", "80/TCP; reboot"), "into wherry.dev/ports-in-use"},
		{"nodes", "n1", "status", annotation("local.wherry.dev/no-trash", strings.Repeat("a", 257)), "at most 256 bytes"},
		{"nodes", "n1", "status", `{"status": {"capacity": {"cpu": "1e30"}}}`, "64 bits"},
		{"nodes", "n1", "status", `{"status": {"images": [` + strings.Repeat("{},", 256) + `{}]}}`, "257 entries"},
		{"nodes", "n1", "status", `{"status": {"conditions": [{"type": "Of the node", "status": "True"}]}}`, "NodeCondition.type"},
		{"pods", "p", "status", `{"status": {"reason": "$(reboot)"}}`, "PodStatus.reason"},
		{"nodes", "n1", "", `{"spec": {"unschedulable": false}}`, "modify spec"},
		{"nodes", "n1", "", `{"metadata": {"finalizers": ["a.io/stay"]}}`, "metadata.finalizers"},
		{"nodes", "n1", "status", internal("192.0.2.1"), ""},
		{"nodes", "n1", "status", internal("127.0.0.1"), "status.addresses"},
		{"nodes", "n1", "status", internal("example.com"), "status.addresses"},
		{"nodes", "n1", "status", internal("10.96.0.10"), "the ServiceCIDR"},
		{"nodes", "n1", "status", internal(address["n2"]), "the pod range of node n2"},
		{"pods", "p", "status", `{"status": {"podIP": "` + address["n1"] + `"}}`, ""},
		{"pods", "p", "status", `{"status": {"podIP": "` + address["n2"] + `"}}`, "outside the node's pod ranges"},
		{"pods", "p", "status", podIP("127.0.0.1"), "outside the node's pod ranges"},
		{"pods", "p", "status", podIP("192.0.2.7"), "outside the node's pod ranges"},
		{"pods", "p", "status", podIP("192.0.2.1"), "outside the node's pod ranges"},
		{"pods", "host", "status", podIP("192.0.2.1"), ""},
		{"pods", "p", "status", podIP("FD00:0::5"), "write it as fd00::5"},
		{"pods", "host", "status", podIP("192.0.2.7"), "the addresses of its node"},
		{"pods", "host", "status", podIP("127.0.0.1"), "the addresses of its node"},
		{"pods", "p", "status", `{"metadata": {"finalizers": ["a.io/stay"]}}`, "metadata.finalizers"},
		{"pods", "p", "status", `{"metadata": {"annotations": {"a": "b"}}}`, "metadata.annotations"},
		{leases, "n1", "", owner, "metadata.ownerReferences"},
		{csiNodes, "n1", "", owner, "metadata.ownerReferences"},
		{csiNodes, "n1", "", `{"spec": {"drivers": [{"name": "a.io", "nodeID": "1"}]}}`, ""},
		{"events", "e", "", `{"message": "all is well", "source": {"host": "n1"}}`, "source.host"},
	} {
		err := patch(node("n1"), tt.resource, tt.name, tt.sub, tt.body)
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s %s %s: %v, want %q", tt.resource, tt.name, tt.body, err, tt.refusal)
		}
	}
	for _, meta := range []metav1.ObjectMeta{{Name: "e", UID: theirs.GetUID()}, {Name: "f", Finalizers: []string{"a.io/stay"}}} {
		meta.Namespace = "demo"
		e := &corev1.Event{ObjectMeta: meta, InvolvedObject: corev1.ObjectReference{Namespace: "demo"}}
		if err := c.api.As(node("n1")).PutEvents(ctx, []*corev1.Event{e}); err == nil {
			t.Errorf("the session stored the Event %+v", meta)
		}
	}
}

// TestFreeTextOfANodeIsShortened checks that a status is stored whatever the firmware or a pod has said.
func TestFreeTextOfANodeIsShortened(t *testing.T) {
	c, ctx := local(t), t.Context()
	report := wanted("n1", nil)
	_, err := c.api.As(node("n1")).RegisterNode(ctx, report)
	wants(t, err, nil, "")
	report.Status.NodeInfo.OSImage = "a\x1b[2J" + strings.Repeat("ä", 1000)
	wants(t, c.api.As(node("n1")).ReportNode(ctx, report), nil, "")
	got := c.snapshot().Lookup(api.Key{Resource: "nodes", Name: "n1"}).(*corev1.Node).Status.NodeInfo.OSImage
	if want := "a [2J" + strings.Repeat("ä", 125); got != want {
		t.Errorf("osImage is %q, want %q", got, want)
	}
}

// TestNodeCannotTakeABalancersAddress reports addresses that are in the status of Services, by the API and by the session.
func TestNodeCannotTakeABalancersAddress(t *testing.T) {
	c, ctx := local(t), t.Context()
	status := func(u api.User, resource, namespace, name, format, ip string) error {
		_, err := c.api.Patch(ctx, u, c.at(resource, namespace, name, "status"), types.MergePatchType,
			fmt.Appendf(nil, `{"status": `+format+`}`, ip), api.WriteOptions{})
		return err
	}
	const reported = `{"addresses": [{"type": "InternalIP", "address": %q}]}`
	for _, name := range []string{"n1", "n2"} {
		_, err := c.api.As(node(name)).RegisterNode(ctx, wanted(name, nil))
		wants(t, err, nil, "")
	}
	wants(t, status(node("n2"), "nodes", "", "n2", reported, "192.0.2.2"), nil, "")
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {load-balancer-addresses: 192.0.2.240/30}}`))
	const class = "loadBalancerClass: a.io/b"
	for i, s := range [][2]string{{"192.0.2.241", ""}, {"192.0.2.3", ""}, {"192.0.2.9", class}, {"192.0.2.2", class}} {
		c.must(c.create("services", "demo",
			fmt.Sprintf(`{metadata: {name: s%d}, spec: {type: LoadBalancer, ports: [{port: 80}], %s}}`, i, s[1])))
		wants(t, status(admin, "services", "demo", fmt.Sprint("s", i), `{"loadBalancer": {"ingress": [{"ip": %q}]}}`, s[0]), nil, "")
	}
	for _, tt := range []struct{ what, ip, owner string }{
		{"an assigned address of the pool", "192.0.2.241", "demo/s0"},
		{"the same in another notation", "::ffff:192.0.2.241", "write it as 192.0.2.241"},
		{"a free address in another notation", "::ffff:192.0.2.242", "write it as 192.0.2.242"},
		{"an address of another load balancer", "192.0.2.9", "demo/s2"},
		{"an address that no load balancer may list", "10.244.200.1", "pod range"},
		{"a free address of the pool", "192.0.2.242", ""},
		{"an address that a node has given up", "192.0.2.3", ""},
		{"the address of another node", "192.0.2.2", ""},
	} {
		report := wanted("n1", nil)
		report.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: tt.ip}}
		for _, err := range []error{status(node("n1"), "nodes", "", "n1", reported, tt.ip), c.api.As(node("n1")).ReportNode(ctx, report)} {
			if (err == nil) != (tt.owner == "") || err != nil && !strings.Contains(err.Error(), tt.owner) {
				t.Errorf("%s: %v, want the owner %q", tt.what, err, tt.owner)
			}
		}
	}
}

// TestMetricsHaveNoAPIService checks that the name is free for the chart of metrics-server.
func TestMetricsHaveNoAPIService(t *testing.T) {
	c := local(t)
	_, err := c.get("apiservices.apiregistration.k8s.io", "", "v1.apps")
	wants(t, err, nil, "")
	_, err = c.get("apiservices.apiregistration.k8s.io", "", "v1beta1.metrics.k8s.io")
	wants(t, err, apierr.ErrNotFound, "")
}

// TestStatusMayRepeatAnyResourcesOfTheSpec checks that no valid pod is left without a status.
func TestStatusMayRepeatAnyResourcesOfTheSpec(t *testing.T) {
	c := local(t)
	limits := "cpu: '1e30', memory: '1e99'"
	for i := range 30 { // a pod may name 32
		limits += fmt.Sprintf(", a.io/r%d: 1", i)
	}
	pod := c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a, resources: {limits: {`+limits+`}}}]}}`, "n1")
	resources := pod.Spec.Containers[0].Resources
	status := &corev1.PodStatus{
		Phase:              corev1.PodFailed,
		AllocatedResources: resources.Requests,
		Resources:          &resources,
		ContainerStatuses:  []corev1.ContainerStatus{{Name: "a", AllocatedResources: resources.Requests, Resources: &resources}},
	}
	wants(t, c.api.As(node("n1")).ReportPod(t.Context(), "demo", "p", string(pod.UID), status), nil, "")
}

// TestReadyStaysTheLastCondition reports a further condition, as noded does after an upgrade.
func TestReadyStaysTheLastCondition(t *testing.T) {
	c := local(t)
	report := wanted("n1", nil)
	_, err := c.api.As(node("n1")).RegisterNode(t.Context(), report)
	wants(t, err, nil, "")
	for _, added := range []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeDiskPressure, "New"} {
		report.Status.Conditions = slices.Insert(report.Status.Conditions, 0, corev1.NodeCondition{Type: added, Status: "True"})
		wants(t, c.api.As(node("n1")).ReportNode(t.Context(), report), nil, "")
	}
	got := c.snapshot().Lookup(api.Key{Resource: "nodes", Name: "n1"}).(*corev1.Node).Status.Conditions
	if len(got) != 3 || got[2].Type != corev1.NodeReady {
		t.Errorf("the conditions are %+v, want three with Ready as the last", got)
	}
}

func TestNodeCannotRepeatACondition(t *testing.T) {
	c := local(t)
	asNode := c.api.As(node("n1"))
	_, err := asNode.RegisterNode(t.Context(), wanted("n1", nil))
	wants(t, err, nil, "")
	n := c.snapshot().Lookup(api.Key{Resource: "nodes", Name: "n1"}).(*corev1.Node).DeepCopy()
	n.ResourceVersion = ""
	n.Status.Conditions = slices.Repeat([]corev1.NodeCondition{{Type: corev1.NodeReady, Status: "True"}}, 2)
	obj, err := asNode.UpdateStatus(t.Context(), n)
	wants(t, err, nil, "")
	if got := obj.(*corev1.Node).Status.Conditions; len(got) != 1 {
		t.Errorf("the node's conditions are %+v, want Ready once", got)
	}

	c.boundPod(aPod, "n1")
	p := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "demo", Name: "p"}).(*corev1.Pod).DeepCopy()
	p.ResourceVersion = ""
	p.Status.Conditions = slices.Repeat([]corev1.PodCondition{{Type: corev1.PodReady, Status: "True"}}, 2)
	obj, err = asNode.UpdateStatus(t.Context(), p)
	wants(t, err, nil, "")
	if got := obj.(*corev1.Pod).Status.Conditions; len(got) != 1 {
		t.Errorf("the pod's conditions are %+v, want Ready once", got)
	}
}

func TestNodeLeavesRoomForTaintsAndDeletions(t *testing.T) {
	c, ctx := local(t), t.Context()
	_, err := c.api.As(node("n1")).RegisterNode(ctx, wanted("n1", nil))
	wants(t, err, nil, "")
	c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a}]}}`, "n1")
	for _, key := range []api.Key{{Resource: "nodes", Name: "n1"}, {Resource: "pods", Namespace: "demo", Name: "p"}} {
		small := c.snapshot().Lookup(key)
		size := 0
		for step := 1 << 20; step > 0; step /= 2 { // finds the largest status that is accepted
			padded := small.DeepCopyObject().(api.Object)
			padded.SetResourceVersion("")
			for left := size + step; left > 0; left -= 16000 {
				text := strings.Repeat("x", min(left, 16000))
				switch o := padded.(type) {
				case *corev1.Node:
					o.Status.VolumesInUse = append(o.Status.VolumesInUse, corev1.UniqueVolumeName(text))
				case *corev1.Pod:
					name := corev1.PodConditionType(fmt.Sprint("c", len(o.Status.Conditions)))
					o.Status.Conditions = append(o.Status.Conditions, corev1.PodCondition{Type: name, Status: "True", Message: text})
				}
			}
			_, err := c.api.As(node("n1")).UpdateStatus(ctx, padded)
			if err == nil {
				size += step
			} else {
				wants(t, err, apierr.ErrTooLarge, "")
			}
		}
	}
	taint := []byte(`[{"op": "add", "path": "/spec/taints/-", "value": {"key": "untrusted", "effect": "NoExecute"}}]`)
	_, err = c.api.Patch(ctx, admin, c.at("nodes", "", "n1", ""), types.JSONPatchType, taint, api.WriteOptions{})
	wants(t, err, nil, "")
	_, err = c.delete("pods", "demo", "p", metav1.DeleteOptions{})
	wants(t, err, nil, "")
}

func TestNodeCannotProlongADeletion(t *testing.T) {
	c := local(t)
	c.boundPod(aPod, "n1")
	asNode := c.api.As(node("n1"))
	key := api.Key{Resource: "pods", Namespace: "demo", Name: "p"}
	decades := grace(1 << 30)
	wants(t, asNode.Delete(t.Context(), key, decades), apierr.ErrForbidden, "")
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}, DeleteOptions: &decades}
	_, err := c.api.Create(t.Context(), node("n1"), c.at("pods", "demo", "p", "eviction"), eviction, api.WriteOptions{})
	wants(t, err, apierr.ErrForbidden, "")
	for _, o := range []metav1.DeleteOptions{
		{PropagationPolicy: new(metav1.DeletePropagationForeground)},
		{PropagationPolicy: new(metav1.DeletePropagationOrphan)},
		{OrphanDependents: new(true)}, //nolint:staticcheck // old clients send it
	} {
		wants(t, asNode.Delete(t.Context(), key, o), apierr.ErrForbidden, "")
		eviction.DeleteOptions = &o
		_, err = c.api.Create(t.Context(), node("n1"), c.at("pods", "demo", "p", "eviction"), eviction, api.WriteOptions{})
		wants(t, err, apierr.ErrForbidden, "")
	}
	wants(t, asNode.Delete(t.Context(), key, grace(30)), nil, "")
	wants(t, asNode.Delete(t.Context(), key, grace(0)), nil, "")
}

func TestNodeCannotTakeAnotherNodesTunnel(t *testing.T) {
	c := local(t)
	report := func(name, ip string) error {
		n := wanted(name, nil)
		_, err := c.api.As(node(name)).RegisterNode(t.Context(), n.DeepCopy())
		wants(t, err, nil, "")
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: ip}}
		return c.api.As(node(name)).ReportNode(t.Context(), n)
	}
	wants(t, report("victim", "fd00:2::a:e543"), nil, "")
	wants(t, report("honest", "fd00:3::1"), nil, "")
	wantsForbidden(t, report("liar", "fd00:3::14:2649"), "the same MAC address") // the hashes begin with the same 40 bits
}

func TestNodeRevivesNoPod(t *testing.T) {
	c := local(t)
	c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a}]}}`, "n1")
	report := func(phase string) error {
		body := []byte(`{"status": {"phase": "` + phase + `"}}`)
		_, err := c.api.Patch(t.Context(), node("n1"), c.at("pods", "demo", "p", "status"), types.MergePatchType, body, api.WriteOptions{})
		return err
	}
	wants(t, report("Failed"), nil, "")
	wantsForbidden(t, report("Running"), "the phase Failed is final")
}
