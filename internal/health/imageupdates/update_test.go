package imageupdates

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/manifests"
	"github.com/wherry-project/wherry/internal/store"
)

// following returns a Deployment that has opted in, and names the first digest of app:1.
func following(name string) *appsv1.Deployment {
	return automatic(name, strings.TrimPrefix(pinned("app:1"), "r.test/"), "digest")
}

func TestOtherTagsAreOnlyReported(t *testing.T) {
	for _, value := range []string{"digest", "patch", "minor", "major"} {
		t.Run(value, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.push("app:1.2.3", "app:1.2.4", "app:1.2.5", "app:1.4.0", "app:2.0.1", "other:1")
				c.complete(deployment("a/other", "other:1"))
				c.complete(automatic("a/web", "app:1.2.3", value))
				if asked := strings.Join(c.pass(time.Minute), ","); strings.Contains(asked, "other") {
					c.Errorf("questions %q, want none about a workload without the annotation", asked)
				}
				c.expectImage("a/web", "r.test/app:1.2.3")
				c.expect("findings", c.stored(), "web/main; patch 1.2.5, minor 1.4.0, major 2.0.1")
			})
		})
	}
}

func TestMovedTagIsPinnedBeforeItsUpdate(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:latest")
		c.complete(automatic("a/web", "app:latest", "digest"))
		c.expect("the first check", c.pass(time.Minute), "resolve r.test/app:latest")
		c.push("app:latest=bad")
		c.expect("the same day", c.pass(23*time.Hour))
		c.pass(time.Hour + time.Minute)
		c.expectImage("a/web", pinned("app:latest"))
		c.complete(c.get("a/web"))
		c.pass(time.Minute)
		c.expectImage("a/web", pinned("app:latest=bad"))

		c.rollBack("a/web", pinned("app:latest"))
		c.pass(3 * day)
		c.expect("findings", c.stored(), "web/main; new digest; the new digest of latest was rolled back, and is not tried again")
		c.push("app:latest=fixed")
		c.pass(day)
		c.expectImage("a/web", pinned("app:latest=fixed"))
		c.expect("events", c.recorded(), "ImagePinned web", "ImageUpdated web", "ImageUpdated web")
	})
}

func TestRestartSinceTheCheckIsNotUndone(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:latest")
		d := automatic("a/web", "app:latest", "digest")
		d.Annotations[autoupdate.Window] = "CRON_TZ=UTC 5 0 * * * for 1h" // fake time begins at midnight
		c.complete(d)
		c.push("app:latest=new")
		c.pass(time.Minute)
		c.expect("findings", c.stored(), "web/main; new digest")
		c.complete(c.get("a/web"))
		c.pass(time.Hour)
		c.expectImage("a/web", "r.test/app:latest")
	})
}

func TestRolledBackVersionIsLeftAlone(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1=2")
		c.complete(following("a/web"))
		c.locked(func() {
			c.write = func(_ context.Context, obj api.Object) error { // the leader learns nothing of its write
				c.edit(obj)
				return apierr.Unavailable("no leader")
			}
		})
		c.pass(3 * time.Second)
		c.expectImage("a/web", pinned("app:1=2"))
		c.stop()
		c.write = nil
		c.rollBack("a/web", pinned("app:1"))
		c.elect()
		c.pass(3 * day)
		c.expectImage("a/web", pinned("app:1"))
		c.expect("findings", c.stored(), "web/main; new digest; the new digest of 1 was rolled back, and is not tried again")
		c.push("app:1=3")
		c.pass(day)
		c.expectImage("a/web", pinned("app:1=3"))
	})
}

func TestVersionThatAPersonRolledBackIsLeftAlone(t *testing.T) {
	meta := metav1.ObjectMeta{Namespace: "a", Name: "old", OwnerReferences: []metav1.OwnerReference{{UID: "Deployment.a.web"}}}
	patch := `{"spec":{"template":{"$patch":"replace","spec":{"containers":[{"image":"` + pinned("app:1=2") + `"}]}}}}`
	template := deployment("", "app:1@"+digestOf("app:12")).Spec.Template
	for name, revision := range map[string]api.Object{
		"ReplicaSet":         &appsv1.ReplicaSet{ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{Template: template}},
		"ControllerRevision": &appsv1.ControllerRevision{ObjectMeta: meta, Data: runtime.RawExtension{Raw: []byte(patch)}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.push("app:1=2")
				c.put(revision)
				c.complete(following("a/web"))
				c.pass(time.Hour)
				c.expect("findings", c.stored(), "web/main; new digest; the new digest of 1 was rolled back, and is not tried again")
			})
		})
	}
}

func TestOneAtATime(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1=2")
		for _, name := range []string{"a/one", "a/two", "b/three"} {
			c.complete(following(name))
		}
		c.pass(10 * time.Minute)
		c.elect()
		c.pass(10 * time.Minute)
		c.expect("events", c.recorded(), "ImageUpdated one")
		c.complete(c.get("a/one"))
		c.pass(maxTurn - time.Minute)
		c.expect("events after the first rollout", c.recorded(), "ImageUpdated one", "ImageUpdated three")
		c.pass(3 * time.Minute)
		c.expect("events while the second rollout is stuck", c.recorded(), "ImageUpdated one", "ImageUpdated three", "ImageUpdated two")
	})
}

func TestWindow(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1=2")
		d := following("a/web")
		d.Annotations[autoupdate.Window] = "CRON_TZ=Asia/Tokyo 0 13 * * * for 1h" // four hours after the start
		c.complete(d)
		c.pass(4*time.Hour - time.Minute)
		c.expectImage("a/web", pinned("app:1"))
		c.push("app:1=3")
		c.pass(3 * time.Minute)
		c.expectImage("a/web", pinned("app:1=3"))
	})
}

func TestFailedPreparationWaitsForTheNextCheck(t *testing.T) {
	refuse := func(context.Context, api.Object) error { return apierr.BadRequest("a policy says no") }
	tests := []struct {
		name, want string
		fail       func(*testCluster)
	}{
		{"pull", "the image with the tag 1 cannot be pulled: no space", func(c *testCluster) { c.pullError = errors.New("no space") }},
		{"write", "the workload cannot be changed: a policy says no", func(c *testCluster) { c.write = refuse }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.push("app:1=2")
				tt.fail(c)
				c.complete(following("a/web"))
				c.pass(time.Minute)
				c.expect("questions", c.pass(23*time.Hour))
				c.expect("findings", c.stored(), "web/main; new digest; "+tt.want)
				c.locked(func() { c.pullError, c.write = nil, nil })
				c.pass(2 * time.Hour)
				c.expectImage("a/web", pinned("app:1=2"))
			})
		})
	}
}

func TestSecondNodeConfirmsTheDigest(t *testing.T) {
	tests := []struct {
		name, moved string
		// second is what the second node finds in the registry.
		second []string
		want   string
	}{
		{"same digest", "app:1=new", []string{"app:1=new"}, pinned("app:1=new")},
		{"another digest", "app:1=forged", []string{"app:1=new"}, pinned("app:1")},
		{"no such tag", "app:1=forged", nil, pinned("app:1")},
		{"pin that the registry has", "app:1=new", []string{"app:1"}, pinned("app:1")},
		{"pin that the registry lacks", "app:1=new", []string{"app:1=new"}, "r.test/app:1"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.second = &testCluster{tags: map[string]string{}}
				c.second.push(tt.second...)
				c.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
				c.push("app:1")
				d := following("a/web")
				if strings.HasPrefix(tt.name, "pin") {
					d = automatic("a/web", "app:1", "digest")
				}
				c.complete(d)
				c.locked(func() { c.tags["r.test/app:former"] = "app:1" }) // the first node still finds the old digest
				c.push(tt.moved)
				c.pass(time.Hour)
				c.expectImage("a/web", tt.want)
			})
		})
	}
}

func TestHeldWorkloadsAreReportedAndNeverChanged(t *testing.T) {
	type edit = func(*appsv1.Deployment)
	annotate := func(pairs ...string) edit {
		return func(d *appsv1.Deployment) {
			for i := 0; i < len(pairs); i += 2 {
				d.Annotations[pairs[i]] = pairs[i+1]
			}
		}
	}
	label := func(labels map[string]string) edit { return func(d *appsv1.Deployment) { d.Labels = labels } }
	mount := func(source corev1.VolumeSource) edit {
		return func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
			d.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		}
	}
	const unprotected = "would not be rolled back"
	tests := []struct {
		name string
		edit edit
		want string
	}{
		{"Flux", label(map[string]string{"helm.toolkit.fluxcd.io/name": "x", "helm.toolkit.fluxcd.io/namespace": "y"}), "by Flux"},
		{"Argo CD", annotate("argocd.argoproj.io/tracking-id", "home:apps/Deployment:a/web"), "by Argo CD"},
		{"helm", annotate("meta.helm.sh/release-name", "x", "meta.helm.sh/release-namespace", "a"), "by helm"},
		{"operator", func(d *appsv1.Deployment) {
			d.OwnerReferences = []metav1.OwnerReference{
				{APIVersion: "v1", Kind: "Node", Name: "n1", UID: "Node..n1", Controller: ptr.To(true)},
			}
		}, "by an operator"},
		{"another program", label(map[string]string{managedByLabel: "robot"}), "by robot"},
		{"Compose, in no project", label(map[string]string{projects.ProjectLabel: "x"}), "by wherry compose"},
		{"manifest folder", annotate(manifests.MemberAnnotation, "c1"), "by the manifest folder"},
		{"no rollback", annotate(podspec.AutoRollback, "false"), unprotected},
		{"no probe", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].ReadinessProbe = nil }, "readiness probe"},
		{"claim", mount(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}), unprotected},
		{"hostPath", mount(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}), unprotected},
		{"NFS", mount(corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/srv"}}), unprotected},
		{"paused", func(d *appsv1.Deployment) { d.Spec.Paused = true }, "paused"},
		{"stopped", func(d *appsv1.Deployment) { d.Spec.Replicas = ptr.To[int32](0) }, "scaled to zero"},
		{"invalid window", annotate(autoupdate.Window, "nightly"), "Invalid value"},
		{"unchecked sidecar", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "r.test/gone:latest"}}
		}, "container init could not be checked"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.push("app:1=2")
				d := following("a/web")
				tt.edit(d)
				c.setDaily("true")
				c.complete(d)
				c.pass(time.Hour)
				c.expectImage("a/web", pinned("app:1"))
				if got := c.stored(); len(got) == 0 || !strings.Contains(got[0], "new digest") || !strings.Contains(got[0], tt.want) {
					c.Errorf("findings %q, want the new version and %q", got, tt.want)
				}
			})
		})
	}
}

func TestImageWith(t *testing.T) {
	for text, want := range map[string]string{
		"nginx": "nginx:latest@D", "host:5000/app": "host:5000/app:latest@D",
		"host:5000/app:1@" + digestOf(""): "host:5000/app:1@D",
	} {
		if i, ok := parseImage(text); !ok || i.with("D") != want {
			t.Errorf("%s becomes %s, want %s", text, i.with("D"), want)
		}
	}
}

// addLiar adds the node n2, which reports another digest for app:1 than the registry has.
func (c *testCluster) addLiar() {
	c.second = &testCluster{tags: map[string]string{}}
	c.second.push("app:1=forged")
	c.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
	c.push("app:1")
}

// runOnLiar stores a copy of the pod b/web on n2.
func (c *testCluster) runOnLiar(owner api.Object) {
	pod := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "b", Name: "web"}).(*corev1.Pod).DeepCopy()
	pod.ObjectMeta = metav1.ObjectMeta{Namespace: owner.GetNamespace(), Name: "web2"}
	pod.OwnerReferences = []metav1.OwnerReference{{UID: owner.GetUID()}}
	pod.Spec.NodeName = "n2"
	c.put(pod)
}

func TestNodeAnswersOnlyForItsOwnPods(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.addLiar()
		image := strings.TrimPrefix(pinned("app:1"), "r.test/")
		victim := automatic("b/web", image, "digest")
		victim.Spec.Template.Spec.NodeName = "n1"
		c.complete(victim)
		bait := automatic("a/web", image, "digest")
		c.put(bait)
		c.runOnLiar(bait)
		c.outdated()
		c.pass(time.Hour)
		c.expectImage("b/web", pinned("app:1"))
	})
}

func TestNodeCannotConfirmItsOwnAnswer(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.addLiar()
		victim := automatic("b/web", strings.TrimPrefix(pinned("app:1"), "r.test/"), "digest")
		c.put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n2"},
			Status:     corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{Architecture: "other"}}, // so that n2 is asked too
		})
		c.complete(victim)
		c.runOnLiar(victim)
		c.pass(time.Hour)
		c.expectImage("b/web", pinned("app:1"))
	})
}

// TestHugeImageNameStopsNoOtherNamespace has a workload that fits into the store, although a record with its findings would not.
func TestHugeImageNameStopsNoOtherNamespace(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.fault = func(_ context.Context, repository string, _ [][]byte) *internalv1.RegistryFailure {
			if repository == "r.test/app" {
				return nil
			}
			return &internalv1.RegistryFailure{Message: "no such host: " + repository, Unavailable: true}
		}
		huge := following("a/huge")
		registry := strings.Repeat("x", store.Limits{}.WithDefaults().CommandBytes/maxContainers-200) + ".test"
		huge.Spec.Template.Spec.Containers = slices.Repeat([]corev1.Container{{Name: "main", Image: registry + "/app"}}, maxContainers)
		c.put(huge)
		c.setDaily("true")
		c.push("app:1=2")
		c.complete(following("b/web"))
		c.pass(30 * time.Second)
		c.expectImage("b/web", pinned("app:1=2"))
	})
}
