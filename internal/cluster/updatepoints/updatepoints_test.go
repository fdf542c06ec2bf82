package updatepoints

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// project has the namespace shop, in which app depends on db, cron writes to the directory of app, and other stands apart.
type project struct {
	*testing.T
	internalv1.NodeClient
	Maker
	// copies has the names of the node's copies. It fails to copy the path broken.
	copies []string
	broken string
}

func inProject(t *testing.T, test func(*project)) {
	codec := api.NewCodec(catalog.New(kinds.Table()), 1<<20)
	faketime.Test(t, func(t *testing.T) {
		p := &project{T: t}
		p.Maker = Maker{Store: store.NewLocal(codec), Nodes: p, Lineage: func(*store.Snapshot) (points.Lineage, error) {
			return points.Lineage{Key: []byte("key")}, nil
		}}
		p.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
		p.createNamespace("first")
		p.put(stoppedService("app", "/srv/app", "db"))
		p.put(stoppedService("cron", "/srv/app", ""))
		p.put(stoppedService("db", "/srv/db", ""))
		p.put(stoppedService("other", "/srv/other", ""))
		test(p)
	})
}

var inShop = map[string]string{projects.ProjectLabel: "shop"}

func stoppedService(name, path, dependency string) *appsv1.Deployment {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), Labels: inShop}}
	d.Annotations = map[string]string{
		projects.ServicesAnnotation: fmt.Sprintf(`{"replicas":2,"services":[{"name":%q}],"dependsOn":[{"service":%q}]}`, name, dependency),
	}
	d.Spec.Replicas = new(int32(0))
	d.Spec.Template.Annotations = map[string]string{podspec.BackupDirectories: "data"}
	d.Spec.Template.Spec = corev1.PodSpec{
		NodeSelector: map[string]string{corev1.LabelHostname: "n1"},
		Volumes:      []corev1.Volume{{Name: "data"}},
		Containers:   []corev1.Container{{Name: name, Image: "old", VolumeMounts: []corev1.VolumeMount{{Name: "data"}}}},
	}
	d.Spec.Template.Spec.Volumes[0].HostPath = &corev1.HostPathVolumeSource{Path: path}
	return d
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (p *project) state() *store.Snapshot { return must(p.snapshot(p.Context())) }

func (p *project) commit(c store.Change) {
	must(p.Store.Commit(p.Context(), store.Command{Changes: []store.Change{c}}))
}

func (p *project) put(obj api.Object) {
	kind, _ := p.state().Codec().Kinds().Of(obj)
	r := must(kind.Record(obj))
	p.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

func (p *project) createNamespace(uid types.UID) {
	p.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: uid, Labels: inShop}})
}

func (p *project) ClientFor(string, string) internalv1.NodeClient { return p }

func (p *project) CopyDirectory(
	_ context.Context, r *internalv1.CopyDirectoryRequest, _ ...grpc.CallOption,
) (*internalv1.CopyDirectoryResponse, error) {
	switch {
	case r.GetValidateOnly():
	case r.GetPath() == p.broken:
		return nil, errors.New("no room")
	default:
		p.copies = append(p.copies, r.GetId())
	}
	return &internalv1.CopyDirectoryResponse{}, nil
}

func (p *project) ExpireDirectoryCopy(
	_ context.Context, r *internalv1.ExpireDirectoryCopyRequest, _ ...grpc.CallOption,
) (*internalv1.ExpireDirectoryCopyResponse, error) {
	p.copies = slices.DeleteFunc(p.copies, func(id string) bool { return id == r.GetId() })
	return &internalv1.ExpireDirectoryCopyResponse{}, nil
}

func (p *project) planFor(service string) *Plan {
	return must(p.Plan(p.Context(), "shop", map[string]string{service: "new=", "cron": "old="}))
}

func (p *project) update(service, keep string) string {
	time.Sleep(time.Minute)
	return must(p.Make(p.Context(), p.planFor(service), keep))
}

// ids returns what the record names after the controller has run.
func (p *project) ids() []string {
	must(Controller(p.Store).Reconcile(p.Context(), p.state(), reconcile.Key{Name: "shop"}))
	return must(read(p.state(), "shop")).ids()
}

func (p *project) expect(what string, got []string, want ...string) {
	p.Helper()
	if !slices.Equal(got, want) {
		p.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func namesOf(all []api.Object) (names []string) {
	for _, obj := range all {
		names = append(names, fmt.Sprint(obj.GetName(), "=", savedobjects.Replicas(obj)))
	}
	return names
}

func TestPointHasTheDataOfDependencies(t *testing.T) {
	inProject(t, func(p *project) {
		plan := p.planFor("app")
		p.expect("updated", plan.Updated, "app")
		p.expect("data", plan.Data(), "/srv/app", "/srv/db")
		p.expect("stops", namesOf(plan.Stops), "app=0", "cron=0", "db=0")
		id := p.update("app", "")
		p.expect("objects", namesOf(must(restorerecord.Replaced(p.state(), id))), "app=2", "cron=2", "db=2")
		c := must(Load(p.state(), "shop")).Place(points.Copy{Directory: "/srv/app", Handle: p.copies[0]})
		p.expect("the copy", []string{c.Batch, string(c.Reason)}, id, "before update")
	})
}

func TestFailureLeavesNoPoint(t *testing.T) {
	for want, spoil := range map[string]func(*project){
		"directory /srv/db: no room": func(p *project) { p.broken = "/srv/db" },
		"service db was started":     func(p *project) { p.put(savedobjects.Running(stoppedService("db", "/srv/db", ""), 1)) },
	} {
		inProject(t, func(p *project) {
			spoil(p)
			if _, err := p.Make(p.Context(), p.planFor("app"), ""); !strings.Contains(fmt.Sprint(err), want) {
				p.Errorf("got the error %v, want %q", err, want)
			}
			p.expect("points and copies", append(p.ids(), p.copies...))
		})
	}
}

func TestFailedUpdatesDoNotDisplaceTheGoodPoint(t *testing.T) {
	inProject(t, func(p *project) {
		other := p.update("other", "")
		good := p.update("db", "")
		p.update("db", good)
		want := []string{other, good, p.update("db", good), p.update("db", good), p.update("db", good)}
		p.expect("points", p.ids(), want...)
		if len(p.copies) != len(want) {
			p.Errorf("the node has the copies %q, want one for each of %q", p.copies, want)
		}
		time.Sleep(rollback.KeepSnapshots)
		p.expect("points and objects after a week", append(p.ids(), namesOf(must(restorerecord.Replaced(p.state(), good)))...))
	})
}

func TestPointAfterDown(t *testing.T) {
	inProject(t, func(p *project) {
		if err := Remember(p.Context(), p.Store, "shop"); err != nil {
			p.Fatal(err)
		}
		p.commit(store.Change{Op: store.Delete, Key: api.Key{Resource: "deployments.apps", Namespace: "shop", Name: "db"}})
		id := p.update("db", "")
		p.expect("objects", namesOf(must(restorerecord.Replaced(p.state(), id))), "db=2")
		p.createNamespace("second")
		p.expect("what a later namespace inherits", append(p.planFor("db").Data(), p.ids()...))
	})
}

func TestTemplateGetsNoPathThatPodSecurityForbids(t *testing.T) {
	inProject(t, func(p *project) {
		labels := map[string]string{projects.ProjectLabel: "shop", "pod-security.kubernetes.io/enforce": "baseline"}
		p.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "first", Labels: labels}})
		p.expect("data", p.planFor("app").Data())
	})
}

// hold gives the service app a claim whose volume has a hold.
func (p *project) hold(h claims.Hold) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	p.put(node)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "rows", UID: "rows"}}
	claim.Spec.VolumeName = "v"
	p.put(claim)
	p.put(claims.WithHold(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1"), h))
	app := stoppedService("app", "", "db")
	app.Spec.Template.Spec.Volumes[0].HostPath = nil
	app.Spec.Template.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "rows"}
	p.put(app)
}

func TestPointHasNoObjectsThatAreOlderThanItsData(t *testing.T) {
	inProject(t, func(p *project) {
		p.hold(claims.Hold{Reason: claims.OtherVersion, Images: []string{"migration=new"}})
		p.expect("objects after another container has run", namesOf(p.planFor("app").objects()), "app=2", "db=2")
		p.hold(claims.Hold{Reason: claims.OtherVersion, Images: []string{"app=new"}})
		p.expect("objects", namesOf(p.planFor("app").objects()), "db=2")
		p.expect("data", p.planFor("app").Data(), "rows", "/srv/db")
		p.hold(claims.Hold{Reason: claims.Searching})
		if _, err := p.Plan(p.Context(), "shop", map[string]string{"app": "new="}); !strings.Contains(fmt.Sprint(err), "newest data") {
			p.Errorf("during the search for the data: got %v, want a refusal", err)
		}
	})
}

func TestPointHasTheDatabaseThatAVariableNames(t *testing.T) {
	for value, want := range map[string]bool{"db": true, "DB:5432": true, "sql://u:p@db/x": true, "sql://db": true, "/var/db": false} {
		inProject(t, func(p *project) {
			variables := &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "variables"}}
			p.put(&corev1.Secret{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: variables.Name, Labels: inShop},
				Data:       map[string][]byte{"DATABASE": []byte(value)},
			})
			app := stoppedService("app", "/srv/app", "")
			app.Spec.Template.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: variables}}
			p.put(app)
			plan := p.planFor("app")
			warns := strings.Contains(fmt.Sprint(plan.Warnings), "the data of db")
			if slices.Contains(plan.Data(), "/srv/db") != want || warns == want {
				p.Errorf("%s: got the data %q and the warnings %q, want db among the data: %t", value, plan.Data(), plan.Warnings, want)
			}
		})
	}
}

func TestPointLacksAServiceThatHasLeftTheFile(t *testing.T) {
	inProject(t, func(p *project) {
		if err := Remember(p.Context(), p.Store, "shop"); err != nil {
			p.Fatal(err)
		}
		p.commit(store.Change{Op: store.Delete, Key: api.Key{Resource: "deployments.apps", Namespace: "shop", Name: "db"}})
		p.put(stoppedService("sql", "/srv/db", ""))
		p.expect("objects", namesOf(p.planFor("sql").objects()), "sql=2")
	})
}
