package backupscheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

const appDir = "/srv/app"

func templateWith(paths ...string) corev1.PodTemplateSpec {
	t := corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web:1"}}}}
	t.Annotations = map[string]string{}
	for i, path := range paths {
		v := corev1.Volume{Name: fmt.Sprint("v", i)}
		v.HostPath = &corev1.HostPathVolumeSource{Path: path}
		t.Spec.Volumes = append(t.Spec.Volumes, v)
		t.Spec.Containers[0].VolumeMounts = append(t.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: v.Name})
		t.Annotations[podspec.BackupDirectories] += v.Name + ","
	}
	return t
}

// deployWeb adds a Deployment that names directories, and a pod of it on each node, which has that node's name.
func deployWeb(b *bed, t corev1.PodTemplateSpec, nodes ...string) {
	if b.snapshot().Lookup(api.Key{Resource: "namespaces", Name: shop}) == nil {
		b.put("namespaces", &corev1.Namespace{ObjectMeta: b.meta("", shop)})
	}
	b.put("deployments.apps", &appsv1.Deployment{ObjectMeta: b.meta(shop, "web"), Spec: appsv1.DeploymentSpec{Template: t}})
	for _, node := range nodes {
		pod := &corev1.Pod{ObjectMeta: b.meta(shop, node), Spec: t.Spec}
		pod.Annotations = t.Annotations
		pod.Spec.NodeName = node
		b.put("pods", pod)
	}
}

func currentDirectories(b *bed) string {
	var names []string
	for _, e := range filter.Slice(b.view().Directories(), (*backupcatalog.Entry).Current) {
		names = append(names, e.DataName())
	}
	return strings.Join(names, " ")
}

// backUpDirectory backs up the only directory a day later, with the given content.
func backUpDirectory(b *bed, content string) *backupcatalog.Entry {
	e := b.view().Directories()[0]
	b.locked(func() { b.disks[e.Node][appDir] = content })
	b.jump(day)
	b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{e}))
	return e
}

func TestWhichDirectoriesAreBackedUp(t *testing.T) {
	run(t, "only a pod begins a series, and a template continues it", func(b *bed) {
		template := templateWith(appDir, appDir+"/uploads", "/etc")
		b.addNode("n2", "10Gi")
		b.lead()
		for _, step := range []struct {
			name   string
			change func()
			want   string
		}{
			{"a template alone", func() { deployWeb(b, template) }, ""},
			{"a pod", func() { deployWeb(b, template, "n1") }, "n1:/srv/app"},
			{"the pod has stopped", func() { b.delete("pods", shop, "n1") }, "n1:/srv/app"},
			{"a pod on another node", func() { deployWeb(b, template, "n2") }, "n2:/srv/app"},
			{"that pod has stopped", func() { b.delete("pods", shop, "n2") }, "n2:/srv/app"},
			{"another namespace has the name", func() { b.put("namespaces", &corev1.Namespace{ObjectMeta: b.meta("", shop)}) }, ""},
		} {
			step.change()
			pass(2 * time.Minute)
			b.equal(step.name, currentDirectories(b), step.want)
		}
		omitted := backupcatalog.Omitted(b.snapshot(), "")
		if len(omitted) != 1 || omitted[0].GetPath() != "/etc" {
			b.Errorf("omitted: got %v, want only /etc", omitted)
		}
	})
	run(t, "one job has the namespace's data on a node", func(b *bed) {
		deployWeb(b, templateWith(appDir), "n1")
		dir := backUpDirectory(b, "files")
		claim := b.addClaim("db", "n1")
		b.write(claim, "rows")
		b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, dir.Name, claim)
		b.lead()
		pass(time.Minute)
		b.locked(func() { b.equal("the volumes of the job", len(b.lastJob[job.Backup].Volumes), 2) })
	})
}

func TestEmptySuccessorExpiresNoDirectory(t *testing.T) {
	run(t, "the largest backup stays", func(b *bed) {
		deployWeb(b, templateWith(appDir), "n1")
		var e *backupcatalog.Entry
		for _, content := range []string{"many photos", "many photos", "", "new", "new", "new"} {
			e = backUpDirectory(b, content)
		}
		b.do(view.retain, e.Name)
		b.equal("the backups", b.stored(e.Name), "2 5 6")
	})
}

func TestRecoveryOfDirectory(t *testing.T) {
	replace := func(b *bed, nodes ...string) {
		b.loseNode("n1")
		for _, node := range nodes {
			b.addNode(node, "10Gi")
		}
	}
	for _, tt := range []struct {
		name    string
		arrange func(*bed)
		// node gets the data. If it is empty, the recovery waits.
		node string
	}{
		{"a blank machine", func(b *bed) { b.addNode("n1", "10Gi") }, "n1"},
		{"a missing machine", func(b *bed) { replace(b) }, ""},
		{"another name", func(b *bed) { replace(b, "n2") }, "n2"},
		{"several other names", func(b *bed) { replace(b, "n2", "n3") }, ""},
		{"the pod has a node", func(b *bed) {
			replace(b, "n2", "n3")
			deployWeb(b, templateWith(appDir), "n3")
		}, "n3"},
	} {
		run(t, tt.name, func(b *bed) {
			deployWeb(b, templateWith(appDir), "n1")
			backUpDirectory(b, "listed")
			b.do(view.backupState, job.StateRepository)
			backUpDirectory(b, "newest")
			b.no(b.restoreControlPlane(time.Time{}))
			b.equal("the backups of the state", b.listed(job.StateRepository), b.stored(job.StateRepository))
			namespace := b.snapshot().Lookup(api.Key{Resource: "namespaces", Name: shop}).(*corev1.Namespace)
			b.equal("the fences on any node", fmt.Sprint(hostdirs.Fenced(namespace, "n9")), "[/srv/app]")
			tt.arrange(b)
			b.lead()
			pass(time.Minute)
			b.stopLeader()
			b.equal("the recovery waits", b.view().Recovery != nil, tt.node == "")
			if tt.node == "" {
				return
			}
			b.equal("the data", b.disks[tt.node][appDir], "newest")
			d := b.lastJob[job.Restore].Volumes[0].Directory
			b.equal("the stamp, which would let the node replace files", d.Stamp, "")
			b.equal("foreign", d.Foreign, tt.node != "n1")
		})
	}
}

func TestOnlyReadyNodeGetsNoDataPastItsTaint(t *testing.T) {
	for _, tt := range []struct {
		effect     corev1.TaintEffect
		claim, dir string
	}{
		{corev1.TaintEffectNoExecute, "n1:saved", ""},
		{corev1.TaintEffectNoSchedule, "n2:saved", "saved"},
	} {
		run(t, string(tt.effect), func(b *bed) {
			series := b.addClaim("data", "n1")
			b.backUp(series, "saved", fromClone)
			deployWeb(b, templateWith(appDir), "n1")
			backUpDirectory(b, "saved")
			b.do(view.backupState, job.StateRepository)
			b.no(b.restoreControlPlane(time.Time{}))
			b.loseNode("n1")
			b.addNode("n2", "10Gi")
			b.changeNode("n2", func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: tt.effect}} })
			b.lead()
			pass(3 * time.Minute)
			b.stopLeader()
			b.equal("the claim", b.read(series), tt.claim)
			b.equal("the directory on n2", b.disks["n2"][appDir], tt.dir)
			b.equal("the recovery waits", b.view().Recovery != nil, tt.dir == "")
		})
	}
}

func TestRecoveryFollowsNothingToATaintedNode(t *testing.T) {
	for _, tt := range []struct {
		name string
		lure func(b *bed, replicated string)
	}{
		{"the node has become the primary of another claim", func(b *bed, replicated string) {
			v, err := claims.Forced(b.entry(replicated).Volume, "n2")
			b.no(err)
			b.put("persistentvolumes", v)
		}},
		{"the node never ends an evicted pod", func(b *bed, _ string) {
			deployWeb(b, templateWith(appDir), "n2")
			pod := b.snapshot().Lookup(api.Key{Resource: "pods", Namespace: shop, Name: "n2"}).(*corev1.Pod).DeepCopy()
			pod.DeletionTimestamp = &metav1.Time{Time: b.clock()}
			b.put("pods", pod)
		}},
	} {
		run(t, tt.name, func(b *bed) {
			replicated := b.addClaim("shared", "n1")
			b.replicate(replicated, "newer")
			b.backUp(replicated, "saved", fromClone)
			series := b.addClaim("data", "n1")
			b.backUp(series, "saved", fromClone)
			deployWeb(b, templateWith(appDir), "n1")
			backUpDirectory(b, "saved")
			b.do(view.backupState, job.StateRepository)
			b.no(b.restoreControlPlane(time.Time{}))
			b.loseNode("n1")
			b.changeNode("n2", func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoExecute}}
			})
			b.addNode("n3", "10Gi")
			tt.lure(b, replicated)
			b.lead()
			pass(3 * time.Minute)
			b.stopLeader()
			b.equal("the claim", b.read(series), "n3:saved")
			b.equal("the directory on n2", b.disks["n2"][appDir], "")
		})
	}
}
