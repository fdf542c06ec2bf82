package apiserver_test

import (
	"fmt"
	"strings"
	"testing"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
)

const (
	deviceClaim = `{metadata: {name: %s, finalizers: [resource.kubernetes.io/delete-protection]},
		spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, adminAccess: %v}}]}}}`
	allocationOnN1 = `{"status": {"allocation": {"devices": {"results": [{"request": "r", "driver": "d.example.com", "pool": "n1", "device": "a",
		"adminAccess": %v}]}, "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]}}}}`
)

// allowDevices grants a user rules for the group resource.k8s.io. Each rule is "VERBS on RESOURCES", with commas in both lists.
func (c *cluster) allowDevices(u api.User, rules ...string) {
	c.t.Helper()
	var texts []string
	for _, rule := range rules {
		verbs, resources, _ := strings.Cut(rule, " on ")
		texts = append(texts, fmt.Sprintf("{apiGroups: [resource.k8s.io], verbs: [%s], resources: [%s]}", verbs, resources))
	}
	role := c.must(c.create("clusterroles.rbac.authorization.k8s.io", "",
		"{metadata: {generateName: r}, rules: ["+strings.Join(texts, ",")+"]}"))
	c.must(c.create("clusterrolebindings.rbac.authorization.k8s.io", "", fmt.Sprintf(`{metadata: {generateName: b},
		roleRef: {kind: ClusterRole, name: %s}, subjects: [{kind: User, name: %q}]}`, role.GetName(), u.Name)))
}

func (c *cluster) mergeAs(u api.User, t api.Target, patch string) error {
	_, err := c.api.Patch(c.t.Context(), u, t, types.MergePatchType, []byte(patch), api.WriteOptions{})
	return err
}

// driverOn returns a service account whose token is bound to a pod on a node.
func driverOn(pod, node string) api.User {
	return api.User{Name: "system:serviceaccount:demo:driver",
		Extra: map[string][]string{serviceaccount.PodNameKey: {pod}, serviceaccount.NodeNameKey: {node}}}
}

// refusedWith checks that an error has the text want, or that there is no error if want is empty.
func refusedWith(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: %v, want %q", what, err, want)
	}
}

func TestAdminAccessNeedsTheNamespacesLabel(t *testing.T) {
	c := local(t)
	const needsLabel = "admin access to devices requires"
	label := func(value string) {
		patch := `{"metadata": {"labels": {"resource.kubernetes.io/admin-access": "` + value + `"}}}`
		refusedWith(t, "label", c.mergeAs(admin, c.at("namespaces", "", "demo", ""), patch), "")
	}
	_, err := c.create(deviceclaims.Claims, "demo", fmt.Sprintf(deviceClaim, "c", true))
	refusedWith(t, "claim", err, needsLabel)
	_, err = c.create(deviceclaims.Templates, "demo", `{metadata: {name: t},
		spec: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, adminAccess: true}}]}}}}`)
	refusedWith(t, "template", err, needsLabel)
	label("true")
	c.must(c.create(deviceclaims.Claims, "demo", fmt.Sprintf(deviceClaim, "c", true)))
	label("false")
	status := c.at(deviceclaims.Claims, "demo", "c", "status")
	refusedWith(t, "allocation after the label was removed", c.mergeAs(admin, status, fmt.Sprintf(allocationOnN1, true)), needsLabel)
}

func TestOnlySchedulersAllocate(t *testing.T) {
	c := local(t)
	c.must(c.create(deviceclaims.Claims, "demo", fmt.Sprintf(deviceClaim, "c", false)))
	claim := c.at(deviceclaims.Claims, "demo", "c", "")
	status := c.at(deviceclaims.Claims, "demo", "c", "status")
	const needsBinding = `requires resource="resourceclaims/binding", verb="patch"`
	c.allowDevices(jane, "patch on resourceclaims, resourceclaims/status", "update on resourceclaims/binding")
	refusedWith(t, "allocate", c.mergeAs(jane, status, fmt.Sprintf(allocationOnN1, false)), needsBinding)
	refusedWith(t, "allocate as admin", c.mergeAs(admin, status, fmt.Sprintf(allocationOnN1, false)), "")
	refusedWith(t, "reserve", c.mergeAs(jane, status, `{"status": {"reservedFor": [{"resource": "pods", "name": "p", "uid": "1"}]}}`),
		needsBinding)
	refusedWith(t, "remove the finalizer", c.mergeAs(jane, claim, `{"metadata": {"finalizers": null}}`), needsBinding)
	refusedWith(t, "label", c.mergeAs(jane, claim, `{"metadata": {"labels": {"a": "b"}}}`), "")
	c.allowDevices(jane, "patch on resourceclaims/binding")
	refusedWith(t, "deallocate with the right", c.mergeAs(jane, status, `{"status": {"allocation": null}}`), "")
}

func TestDriversReportOnlyOnTheirNodes(t *testing.T) {
	c := local(t)
	c.must(c.create(deviceclaims.Claims, "demo", fmt.Sprintf(deviceClaim, "c", false)))
	status := c.at(deviceclaims.Claims, "demo", "c", "status")
	refusedWith(t, "allocate", c.mergeAs(admin, status, fmt.Sprintf(allocationOnN1, false)), "")
	const report = `{"status": {"devices": [{"driver": "d.example.com", "pool": "n1", "device": "a"}]}}`
	const withdraw = `{"status": {"devices": null}}`
	c.allowDevices(driverOn("", ""), "patch on resourceclaims/status", "'associated-node:patch' on resourceclaims/driver")
	refusedWith(t, "report from another node", c.mergeAs(driverOn("p", "n2"), status, report), "cannot arbitrary-node:patch")
	refusedWith(t, "report", c.mergeAs(driverOn("p", "n1"), status, report), "")
	refusedWith(t, "withdraw from another node", c.mergeAs(driverOn("p", "n2"), status, withdraw), "cannot arbitrary-node:patch")
	c.allowDevices(driverOn("", ""), "'arbitrary-node:patch' on resourceclaims/driver")
	refusedWith(t, "withdraw with the right", c.mergeAs(driverOn("p", "n2"), status, withdraw), "")
}

// Root on a node has the node's certificate, and the tokens of the node's pods.
func TestRootOnANodeWritesOnlyItsSlices(t *testing.T) {
	c := local(t)
	slice := func(name, place, pool string) string {
		return fmt.Sprintf(`{metadata: {name: %s}, spec: {driver: d.example.com, %s, pool: {name: %s, resourceSliceCount: 1}}}`, name,
			place, pool)
	}
	create := func(u api.User, text string) error {
		_, err := c.api.Create(t.Context(), u, c.at(deviceclaims.Slices, "", "", ""), c.read(deviceclaims.Slices, text), api.WriteOptions{})
		return err
	}
	remove := func(u api.User, name string) error {
		_, err := c.api.Delete(t.Context(), u, c.at(deviceclaims.Slices, "", name, ""), metav1.DeleteOptions{})
		return err
	}
	c.must(c.create(deviceclaims.Slices, "", slice("foreign", "nodeName: n2", "n2")))
	daemonPod := c.boundPod(`{metadata: {name: daemon, ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: d, uid: "1", controller: true}]},
		spec: {containers: [{name: a, image: a}]}}`, "n1")
	centralPod := c.boundPod(`{metadata: {name: central}, spec: {containers: [{name: a, image: a}]}}`, "n1")
	daemon := driverOn("daemon", "n1")
	daemon.Extra[serviceaccount.PodUIDKey] = []string{string(daemonPod.GetUID())}
	c.allowDevices(daemon, "create, patch, delete, deletecollection on resourceslices")

	refusedWith(t, "own slice", create(daemon, slice("own", "nodeName: n1", "n1")), "")
	refusedWith(t, "other node", create(daemon, slice("x", "nodeName: n2", "x")), "may not modify resourceslices on node 'n2'")
	refusedWith(t, "all nodes", create(daemon, slice("x", "allNodes: true", "x")), "may not modify cluster resourceslices")
	refusedWith(t, "other pool", create(daemon, slice("x", "nodeName: n1", "n2")), "may not modify the pool 'n2'")
	c.must(c.create("nodes", "", "{metadata: {name: n3}}"))
	refusedWith(t, "future pool", create(daemon, slice("x", "nodeName: n1", "n3/gpus")), "has the name of another node")
	refusedWith(t, "patch", c.mergeAs(daemon, c.at(deviceclaims.Slices, "", "foreign", ""), `{"spec": {"pool": {"generation": 9}}}`),
		"may not modify")
	refusedWith(t, "delete", remove(daemon, "foreign"), "may not modify")
	network := slice("network", "allNodes: true", "network")
	refusedWith(t, "deleted pod", create(driverOn("gone", "n1"), network), "may not modify")
	central := driverOn("central", "n1")
	central.Extra[serviceaccount.PodUIDKey] = []string{"former"}
	refusedWith(t, "replaced pod", create(central, network), "may not modify")
	central.Extra[serviceaccount.PodUIDKey] = []string{string(centralPod.GetUID())}
	refusedWith(t, "central controller", create(central, network), "")

	refusedWith(t, "create as the node", create(node("n1"), slice("x", "nodeName: n2", "x")), "forbidden")
	refusedWith(t, "delete as the node", remove(node("n1"), "foreign"), "forbidden")
	refusedWith(t, "delete a cluster's slice as the node", remove(node("n1"), "network"), "forbidden")
	refusedWith(t, "delete its own as the node", remove(node("n1"), "own"), "")
	c.allowDevices(node("n1"), "delete on resourceslices")
	refusedWith(t, "delete as a node with a role", remove(node("n1"), "foreign"), "not allowed to delete the ResourceSlices of other nodes")

	c.allowDevices(daemon, "'arbitrary-node:delete' on resourceslices")
	refusedWith(t, "delete with the right", remove(daemon, "foreign"), "")
}

func TestClaimsCannotEvadeTheQuotaOfExtendedResources(t *testing.T) {
	c := local(t)
	c.must(c.create(deviceclaims.Classes, "", `{metadata: {name: gpu}, spec: {extendedResourceName: example.com/gpu}}`))
	c.must(c.create(deviceclaims.Claims, "demo", fmt.Sprintf(deviceClaim, "earlier", false)))
	c.must(c.create("resourcequotas", "demo", `{metadata: {name: q}, spec: {hard: {requests.example.com/gpu: 2}}}`))
	pod := c.must(c.create("pods", "demo",
		`{metadata: {name: p}, spec: {containers: [{name: a, image: a, resources: {limits: {example.com/gpu: 1}}}]}}`))
	refusedWith(t, "name the pod's claim", c.mergeAs(admin, c.at("pods", "demo", "p", "status"),
		`{"status": {"extendedResourceClaimStatus": {"resourceClaimName": "c",
		"requestMappings": [{"containerName": "a", "resourceName": "example.com/gpu", "requestName": "r"}]}}}`), "")
	c.allowDevices(jane, "create, patch on resourceclaims")
	refusedWith(t, "remove the charge",
		c.mergeAs(jane, c.at(deviceclaims.Claims, "demo", "earlier", ""), `{"metadata": {"annotations": null}}`), "")
	create := func(u api.User, name string) error {
		claim := c.read(deviceclaims.Claims, fmt.Sprintf(deviceClaim, name, false))
		claim.SetAnnotations(map[string]string{resourcev1.ExtendedResourceClaimAnnotation: "true",
			"internal.wherry/extended-resources": "{}"})
		claim.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: "p", UID: pod.GetUID(),
			Controller: new(true)}})
		_, err := c.api.Create(t.Context(), u, c.at(deviceclaims.Claims, "demo", "", ""), claim, api.WriteOptions{})
		return err
	}
	refusedWith(t, "a user's claim", create(jane, "c"), "exceeded quota")
	refusedWith(t, "a controller's copy of a user's template", create(admin, "copy"), "exceeded quota")
	refusedWith(t, "the scheduler's claim for the pod", create(admin, "c"), "")
	refusedWith(t, "remove the annotations",
		c.mergeAs(jane, c.at(deviceclaims.Claims, "demo", "c", ""), `{"metadata": {"annotations": null}}`), "")
	if claim, err := c.get(deviceclaims.Claims, "demo", "c"); err != nil || !deviceclaims.IsExtended(claim.(*resourcev1.ResourceClaim)) {
		t.Errorf("a user has opened the pod's claim to other pods: %v, %v", claim, err)
	}
}

func TestSelectorsAreCompiled(t *testing.T) {
	c := local(t)
	const costly = "device.attributes['a'].all(a, device.attributes['a'].all(b, device.attributes['a'].all(c, device.attributes['a'].all(d, true))))"
	for expression, want := range map[string]string{"device.driver == 'a'": "", "device.colour": "compilation failed",
		costly: "too complex"} {
		selectors := fmt.Sprintf("selectors: [{cel: {expression: %q}}]", expression)
		requests := "{devices: {requests: [{name: r, firstAvailable: [{name: s, deviceClassName: gpu, " + selectors + "}]}]}}"
		for resource, spec := range map[string]string{
			deviceclaims.Classes: "{" + selectors + "}", deviceclaims.Claims: requests, deviceclaims.Templates: "{spec: " + requests + "}",
		} {
			_, err := c.create(resource, "demo", "{metadata: {generateName: x}, spec: "+spec+"}")
			refusedWith(t, resource+" with "+expression, err, want)
		}
	}
}
