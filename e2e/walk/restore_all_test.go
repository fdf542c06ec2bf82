package walk

import (
	"errors"
	"fmt"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/testbed"
)

// savedMoment is a backup of a whole application. Each restore of it must have the same result, whatever was killed on the way.
type savedMoment struct {
	// backups has the ID of the backup of each claim, and of the directory.
	backups map[string]string
	version int
	objects map[string]savedObject
}

// savedObject has the parts of an object that must return.
type savedObject struct {
	Content any
	Labels  map[string]string
	// Owners has the name of the present object in place of each UID.
	Owners []metav1.OwnerReference
}

func hasChanged(_ *cluster, a *app) bool {
	last, _, _ := a.writers[0].state()
	return a.saved != nil && a.saved.version != last.Version
}

// changeAll gives restoreAll objects to set back, and objects to create: one whose owner exists, and one whose owner is gone too.
func changeAll(u *call) {
	if u.app.saved == nil {
		u.createOwned("layout", "apps/v1", "Deployment", album)
		u.createOwned("fonts", "v1", "ConfigMap", "layout")
		u.saveMoment()
	}
	purge(u) // the replaced data of a whole sweep would fill the disk
	removeFormer(u)
	u.wherry("delete configmap fonts layout")
	u.update(false)
}

func (u *call) createOwned(name, apiVersion, kind, owner string) {
	uid := fmt.Sprintf("$(wherry -n %s get %s %s -o jsonpath={.metadata.uid})", u.app.name, kind, owner)
	u.wherry("create configmap %s --from-literal name=%[1]s", name)
	u.must(u.wherry(`patch configmap %s -p "metadata: {ownerReferences: [{apiVersion: %s, kind: %s, name: %s, uid: %s}]}"`,
		name, apiVersion, kind, owner, uid))
}

func (u *call) saveMoment() {
	r := u.within(backupLimit, testbed.Client, "wherry backup now -n "+u.app.name)
	objects, err := u.readObjects()
	if !r.ok() || err != nil {
		u.fail(checkRemedies, "the application cannot be saved: %v; %v", r, err)
		return
	}
	u.app.saved = &savedMoment{backups: map[string]string{}, version: u.app.version, objects: objects}
	for _, reported := range reportedBackup.FindAllStringSubmatch(r.stdout, -1) {
		u.app.saved.backups[reported[1]] = reported[2]
	}
}

// restoreAll restores two claims, a directory and their objects. The restore must complete, whatever happens to its command.
func restoreAll(u *call) {
	saved := u.app.saved
	if saved == nil {
		return
	}
	u.restore("--to", saved.backups[hostDirectory])
	for _, name := range u.app.data() {
		u.permit(permit{name: saved.backups[name], reported: true}, name)
	}
	u.change(func(i *intent) {
		i.restoredAll = true
		i.restoredVersions = map[*writer]int{u.app.writers[0]: saved.version}
		i.otherMoment = nil // no warning is an excuse
		i.otherVersion = nil
	})
}

// checkSavedObjects checks that restoreAll has brought the objects back, and that the user has needed no second restore.
func (s *step) checkSavedObjects() {
	if !s.restoredAll {
		return
	}
	objects, err := s.readObjects()
	if err != nil {
		s.fail(checkData, "the restored objects cannot be read: %v", err)
	} else if diff := cmp.Diff(s.app.saved.objects, objects); diff != "" {
		s.fail(checkData, "the objects differ from their backup (-saved +restored):\n%s", diff)
	}
	if s.restores > 1 {
		s.fail(checkRemedies, "the restore has not completed by itself")
	}
}

// readObjects returns the application's Deployments, ConfigMaps and claims by KIND/NAME.
func (s *step) readObjects() (map[string]savedObject, error) {
	ctx := s.cluster.t.Context()
	kube := s.cluster.kube
	deployments, err1 := kube.AppsV1().Deployments(s.app.name).List(ctx, metav1.ListOptions{})
	configMaps, err2 := kube.CoreV1().ConfigMaps(s.app.name).List(ctx, metav1.ListOptions{})
	claimList, err3 := kube.CoreV1().PersistentVolumeClaims(s.app.name).List(ctx, metav1.ListOptions{})
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	objects := map[string]savedObject{}
	names := map[types.UID]string{}
	add := func(kind string, m metav1.ObjectMeta, content any) {
		names[m.UID] = kind + "/" + m.Name
		objects[names[m.UID]] = savedObject{Content: content, Labels: m.Labels, Owners: m.OwnerReferences}
	}
	for _, d := range deployments.Items {
		add("Deployment", d.ObjectMeta, d.Spec)
	}
	for _, m := range configMaps.Items {
		add("ConfigMap", m.ObjectMeta, m.Data)
	}
	for _, c := range claimList.Items {
		add("PersistentVolumeClaim", c.ObjectMeta, c.Spec.Resources)
	}
	for _, o := range objects {
		for i, owner := range o.Owners {
			o.Owners[i].UID = types.UID(names[owner.UID])
		}
	}
	return objects, nil
}
