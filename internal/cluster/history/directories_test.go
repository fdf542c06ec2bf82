package history

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestPlanForDirectory(t *testing.T) {
	const (
		dir  = "n1:/srv/app"
		spec = `containers: [{name: web, image: "web:1", volumeMounts: [{name: d, mountPath: /d}, {name: m, mountPath: /m}]}],
volumes: [{name: d, hostPath: {path: /srv/app}}, {name: m, hostPath: {path: /mnt/media}}]`
	)
	web := applied("deployments.apps", "metadata: {name: web}, spec: {selector: {matchLabels: {a: b}}, template: {"+
		"metadata: {labels: {a: b}, annotations: {wherry.dev/backup-directories: d}}, spec: {"+spec+"}}}")
	pod := func(controlled bool) event {
		return applied("pods", fmt.Sprintf(`metadata: {name: web-0, ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: web,
uid: u, controller: %v}]}, spec: {nodeName: n1, %s}`, controlled, spec))
	}
	has := func(path string, room int64, obstacle string) event {
		return func(b *bed) {
			state := &internalv1.InspectDirectoryResponse{HasData: true, Mount: "/", RoomBytes: room, Obstacle: obstacle}
			b.nodes["n1"].Directories = map[string]*internalv1.InspectDirectoryResponse{path: state}
		}
	}
	lost := all(func(b *bed) { b.backups.Bytes = 1000 }, web, backup(dir, "data"))
	saved := all(lost, has("/srv/app", 1000, ""))
	unmounted := all(func(b *bed) { b.backups.Mount = "/srv" }, lost)
	gone := all(lost, removed("nodes", "n1"))
	shared := func(b *bed) {
		other := b.state().Lookup(keyOf("deployments.apps", "web")).(*appsv1.Deployment).DeepCopy()
		other.ObjectMeta = metav1.ObjectMeta{Namespace: "other", Name: "web"}
		b.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other"}})
		b.create(other)
	}
	moved := all(gone, joined("n3", 90000),
		applied("pods", "metadata: {name: web-1, annotations: {wherry.dev/backup-directories: d}}, spec: {nodeName: n3, "+spec+"}"))
	tainted := edited("nodes", "n3", func(n *corev1.Node) {
		n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoExecute}}
	})
	ended := edited("pods", "web-1", func(pod *corev1.Pod) { pod.Status.Phase = corev1.PodFailed })
	last := namespaceTo(points.LastBackup)
	alone := last
	alone.Subject = api.Key{Resource: restoreplan.DirectoryResource, Name: "/srv/app"}
	exact := alone
	exact.Subject.Name = dir
	beside := alone
	beside.As = "/srv/old"
	checkPlans(t, []planCase{
		{"with the claims", all(saved, pod(true)), last, "data=2@n1 replacing n1:/srv/app=1@n1 replacing -web-0", "writes to /mnt/media"},
		{"alone", saved, alone, "n1:/srv/app=1@n1 replacing", "give it the nodeSelector"},
		{"another namespace has the path", all(saved, shared), alone, "n1:/srv/app=1@n1 replacing", "namespace other writes"},
		{"it was emptied", all(saved, func(b *bed) { b.backups.Bytes = 0 }, backup(dir)), alone,
			"n1:/srv/app=4@n1 replacing", "the earlier backup 00000001"},
		{"to another path", all(saved, pod(true)), beside, "n1:/srv/old=1@n1", ""},
		{"which has files", all(lost, has("/srv/old", 1000, "")), beside, refused, "is not empty"},
		{"nothing is missing", saved, namespaceTo(""), asks, "nothing is missing"},
		{"it is missing", lost, namespaceTo(""), "n1:/srv/app=1@n1", ""},
		{"the point lacks it", all(saved, backup("data")), namespaceTo("00000004"),
			"data=4@n1 replacing", "n1:/srv/app of deployment/web keeps"},
		{"and it is missing", all(lost, backup("data")), namespaceTo("00000004"),
			"data=4@n1 replacing n1:/srv/app=1@n1", "different moments"},
		{"it has outlived its namespace", all(saved, namespaceLost), namespaceTo(""), "data=2@n1 +shop +web", "writes to /srv/app"},
		{"and a later version may have written it", all(saved, namespaceLost), namespaceTo(""), "data=2@n1 +shop +web",
			"earlier version than the data of directory /srv/app"},
		{"its disk is not mounted", unmounted, namespaceTo(""), refused, "not mounted at /srv"},
		{"a person does without that disk", unmounted, alone, "n1:/srv/app=1@n1", "another file system"},
		{"a mount point", all(lost, has("/srv/app", 1000, "it is a mount point")), last, refused, "--as PATH"},
		{"no room", all(lost, has("/srv/app", 999, "")), last, refused, "free space there"},
		{"a bare pod", all(saved, pod(false)), last, refused, "has no controller"},
		{"its node is down", all(saved, down("n1")), alone, refused, "cluster nodes remove n1"},
		{"it follows the claims", all(gone, joined("n3", 90000)), last, "data=2@n3 n3:/srv/app=1@n3", "without devices"},
		{"a person chooses the node", all(gone, joined("n3", 90000)), alone, refused, "pass --node"},
		{"it follows its pods", all(moved, ended), exact, "n3:/srv/app=1@n3", "without devices"},
		{"but not to a tainted node", all(moved, ended, tainted), exact, refused, "pass --node"},
	})
}
