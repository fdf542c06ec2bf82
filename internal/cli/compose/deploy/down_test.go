package deploy

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

func TestDownKeepsDataAndForeignObjects(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	w.put("{apiVersion: v1, kind: Secret, metadata: {name: mine, namespace: shop}}")
	w.put("{apiVersion: v1, kind: Service, metadata: {name: theirs, namespace: shop, labels: {compose.wherry.dev/project: other}}}")
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.inSequence(w.takeLog(), "delete jobs/shop/web", "delete jobs/shop/migrate", "delete deployments/shop/db", "delete networkpolicies")
	for _, resource := range []string{"pods", "jobs", "deployments", "networkpolicies"} {
		w.has(resource)
	}
	w.has("secrets", "mine", filesSecret)
	w.has("services", "theirs")
	w.has(claimsResource, "data")
	if log := strings.Join(w.up(shop, UpOptions{}), "\n"); strings.Contains(log, claimsResource) {
		t.Errorf("the next up has written a claim:\n%s", log)
	}
}

func TestDownKeepsWhatRemainingServicesNeed(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	w.must(w.project().Down(t.Context(), DownOptions{Services: []string{"web"}, Known: []string{"web"}, Volumes: true}))
	w.printed("found orphan containers (shop-db-1, shop-migrate-1)")
	w.has("services", "db", "migrate")
	w.has("networkpolicies", "network-default")
	w.has(claimsResource, "data")
	if secrets := w.paths("secrets/shop/"); len(secrets) != 2 || !strings.Contains(secrets[0], "db-env") {
		t.Errorf("got the Secrets %q, want that of db, and the files", secrets)
	}
}

func TestDownDeletesOnlyTheClaimsThatDockerWould(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = `
services:
	db: {image: app, volumes: [data:/data, /anonymous, ./files:/files, outside:/outside, later:/later, manual:/manual, busy:/busy%s]}
volumes: {data: {}, outside: {external: true}, later: {}, manual: {}, busy: {}, former: {}}`
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {compose.wherry.dev/project: shop}}}")
	w.put("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: manual, namespace: shop}}")
	w.up(fmt.Sprintf(file, ", former:/former"), UpOptions{Copy: []string{w.write("files/a", "a")}, Empty: []string{"outside"}})
	w.up(fmt.Sprintf(file, ""), UpOptions{})
	w.put(`{apiVersion: v1, kind: Pod, metadata: {name: visitor, namespace: shop},
		spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: busy}}]}}`)
	declared := []string{"shop_data", "shop_manual", "shop_busy", "shop_former"} // later has become external, or has left the file
	w.must(w.project().Down(t.Context(), DownOptions{Volumes: true, Declared: declared}))
	w.has(claimsResource, "busy", "files", "former", "later", "manual", "outside")
	w.printed("`wherry compose -p shop restore pvc/data`", "Volume files  Kept")
	w.inSequence(w.up(fmt.Sprintf(file, ""), UpOptions{}), "create persistentvolumeclaims/shop/data")
}

// bind gives the claim data a volume on a node.
func (w *fixture) bind(node string) {
	w.mu.Lock()
	claim := w.objects["persistentvolumeclaims/shop/data"]
	claim.Object["spec"].(map[string]any)["volumeName"] = "v"
	w.mu.Unlock()
	w.put(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {claimRef: {uid: %s}, csi: {driver: local.wherry.dev},
		nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]}}}}`,
		claim.GetUID(), node))
}

func TestDownDeletesNoClaimWithoutTrashOrConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("data:/data"), UpOptions{})
	w.bind("n1")
	w.Ask = func(context.Context, string) (string, error) { return "", nil }
	w.refused(w.project().Down(t.Context(), DownOptions{Volumes: true}), "the answer was not yes")
	w.put(nodeManifest("n1", "local.wherry.dev/no-trash: the trash is off"))
	w.refused(w.project().Down(t.Context(), DownOptions{Volumes: true, Yes: true}), "would be lost for good", "the trash is off")
}

func TestKilledDownCanBeRepeated(t *testing.T) {
	t.Parallel()
	for writes := 0; ; writes++ {
		w := newFixture(t)
		w.up(database("data:/data"), UpOptions{})
		w.left = writes
		killed := w.project().Down(t.Context(), DownOptions{Volumes: true}) != nil
		w.left = -1
		w.must(w.project().Down(t.Context(), DownOptions{Volumes: true}))
		for _, resource := range []string{"pods", "deployments", "services", "networkpolicies", claimsResource} {
			w.has(resource)
		}
		w.up(database("data:/data"), UpOptions{})
		if !killed {
			return
		}
	}
}

func TestForeignNamespace(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	w.put("{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}}")
	w.put("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop}}")
	w.refused(w.tryUp(shop, UpOptions{}), "was not created for the Compose project", "-n shop")
	w.refused(w.project().Down(t.Context(), DownOptions{}), "was not created for the Compose project")

	w.Named = true
	w.refused(w.tryUp(shop, UpOptions{}), "Service shop/db exists, and is not of this project", "claim data exists")
	const small = "services: {web: {image: app}}"
	w.up(small, UpOptions{})
	w.must(w.project().Down(t.Context(), DownOptions{Volumes: true}))
	w.has("services", "db")
	w.has(claimsResource, "data")
	w.Name = "other"
	w.refused(w.tryUp(small, UpOptions{}), "has the Compose project shop")
	w.Named, w.Namespace = false, "wherry-ingress"
	w.refused(w.tryUp(small, UpOptions{}), "is reserved")
}

func TestForgottenNamespaceFlagStartsNoEmptyCopy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Named, w.Namespace = true, "elsewhere"
	w.up(database("data:/data"), UpOptions{})
	w.Named, w.Namespace = false, "shop"
	w.refused(w.tryUp(database("data:/data"), UpOptions{}), "has its data in namespace elsewhere")
}

func TestCopiedLabelsAreNotPruned(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	exposed := w.objects["services/shop/db"].DeepCopy()
	exposed.SetName("exposed")
	exposed.SetLabels(w.objects["deployments/shop/db"].GetLabels())
	w.store(exposed)
	copied := w.objects["deployments/shop/db"].DeepCopy()
	copied.SetName("copied")
	w.store(copied)
	w.put("{apiVersion: v1, kind: Service, metadata: {name: of-pod, namespace: shop, labels: {compose.wherry.dev/project: shop}}}")
	w.refused(w.tryUp("services: {exposed: {image: app}}", UpOptions{}), "is not of this project")
	w.up(shop, UpOptions{RemoveOrphans: true})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.has("services", "exposed", "of-pod")
	w.has("deployments", "copied")
}
