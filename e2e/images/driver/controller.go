package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/testkit/csitest"
)

const (
	provisionerFinalizer = "external-provisioner.volume.kubernetes.io/finalizer"
	attacherFinalizer    = "external-attacher/" + csitest.Name
)

// controller does for the volumes of one node what the sidecars external-provisioner, external-attacher and external-resizer do,
// with the same annotations, finalizers and conditions.
type controller struct {
	kube   kubernetes.Interface
	driver *csitest.Driver
	node   string
}

func newController(d *csitest.Driver, node string) (*controller, error) {
	cfg, err := rest.InClusterConfig()
	if err != nil {
		return nil, err
	}
	kube, err := kubernetes.NewForConfig(cfg)
	return &controller{kube, d, node}, err
}

func (c *controller) run(ctx context.Context) {
	for ctx.Err() == nil {
		if err := errors.Join(c.provision(ctx), c.attach(ctx), c.reclaim(ctx)); err != nil {
			fmt.Fprintln(os.Stderr, "driver:", err) // a conflict, for example; the next pass retries
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// provision creates the volumes of new claims, and grows the volumes of resized claims.
func (c *controller) provision(ctx context.Context) error {
	list, err := c.kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		p := &list.Items[i]
		if p.Annotations["volume.kubernetes.io/storage-provisioner"] != csitest.Name ||
			p.Annotations["volume.kubernetes.io/selected-node"] != c.node {
			continue
		}
		if p.Spec.VolumeName == "" {
			err = errors.Join(err, c.create(ctx, p))
		} else if p.Status.Phase == corev1.ClaimBound {
			err = errors.Join(err, c.grow(ctx, p))
		}
	}
	return err
}

func (c *controller) create(ctx context.Context, p *corev1.PersistentVolumeClaim) error {
	name := "pvc-" + string(p.UID)
	size := p.Spec.Resources.Requests[corev1.ResourceStorage]
	v, err := c.driver.CreateVolume(ctx, &csiapi.CreateVolumeRequest{
		Name: name, CapacityRange: &csiapi.CapacityRange{RequiredBytes: size.Value()}, VolumeCapabilities: []*csiapi.VolumeCapability{{}},
	})
	if err != nil {
		return err
	}
	_, err = c.kube.CoreV1().PersistentVolumes().Create(ctx, &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Annotations: map[string]string{"pv.kubernetes.io/provisioned-by": csitest.Name},
			Finalizers: []string{provisionerFinalizer},
		},
		Spec: corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{corev1.ResourceStorage: size}, AccessModes: p.Spec.AccessModes,
			StorageClassName:              *p.Spec.StorageClassName,
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
			ClaimRef: &corev1.ObjectReference{Kind: "PersistentVolumeClaim", APIVersion: "v1",
				Namespace: p.Namespace, Name: p.Name, UID: p.UID},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: csitest.Name, VolumeHandle: v.GetVolume().GetVolumeId(),
			}},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: topologyKey, Operator: corev1.NodeSelectorOpIn,
					Values: []string{c.node}}},
			}}}},
		},
	}, metav1.CreateOptions{})
	return err
}

func (c *controller) grow(ctx context.Context, p *corev1.PersistentVolumeClaim) error {
	v, err := c.kube.CoreV1().PersistentVolumes().Get(ctx, p.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || v.Spec.Capacity.Storage().Cmp(*p.Spec.Resources.Requests.Storage()) >= 0 {
		return err
	}
	v.Spec.Capacity = p.Spec.Resources.Requests
	if _, err := c.kube.CoreV1().PersistentVolumes().Update(ctx, v, metav1.UpdateOptions{}); err != nil {
		return err
	}
	p.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: corev1.PersistentVolumeClaimFileSystemResizePending,
		Status: corev1.ConditionTrue}}
	_, err = c.kube.CoreV1().PersistentVolumeClaims(p.Namespace).UpdateStatus(ctx, p, metav1.UpdateOptions{})
	return err
}

// attach attaches and detaches volumes.
func (c *controller) attach(ctx context.Context) error {
	list, err := c.kube.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		a := &list.Items[i]
		switch {
		case a.Spec.Attacher != csitest.Name || a.Spec.NodeName != c.node:
		case a.DeletionTimestamp != nil:
			a.Finalizers = nil
			_, updateErr := c.kube.StorageV1().VolumeAttachments().Update(ctx, a, metav1.UpdateOptions{})
			err = errors.Join(err, updateErr)
		case !a.Status.Attached:
			err = errors.Join(err, c.attachOne(ctx, a))
		}
	}
	return err
}

func (c *controller) attachOne(ctx context.Context, a *storagev1.VolumeAttachment) error {
	a.Finalizers = []string{attacherFinalizer}
	a, err := c.kube.StorageV1().VolumeAttachments().Update(ctx, a, metav1.UpdateOptions{})
	if err != nil {
		return err
	}
	a.Status.Attached = true
	a.Status.AttachmentMetadata = map[string]string{"device": "test"}
	_, err = c.kube.StorageV1().VolumeAttachments().UpdateStatus(ctx, a, metav1.UpdateOptions{})
	return err
}

// reclaim deletes the volumes of deleted claims.
func (c *controller) reclaim(ctx context.Context) error {
	list, err := c.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		v := &list.Items[i]
		if v.Annotations["pv.kubernetes.io/provisioned-by"] != csitest.Name || v.Status.Phase != corev1.VolumeReleased {
			continue
		}
		if _, deleteErr := c.driver.DeleteVolume(ctx, &csiapi.DeleteVolumeRequest{VolumeId: v.Spec.CSI.VolumeHandle}); deleteErr != nil {
			err = errors.Join(err, deleteErr)
			continue
		}
		err = errors.Join(err, c.kube.CoreV1().PersistentVolumes().Delete(ctx, v.Name, metav1.DeleteOptions{}))
		v.Finalizers = slices.DeleteFunc(v.Finalizers, func(f string) bool { return f == provisionerFinalizer })
		v.ResourceVersion = ""
		_, updateErr := c.kube.CoreV1().PersistentVolumes().Update(ctx, v, metav1.UpdateOptions{})
		err = errors.Join(err, updateErr)
	}
	return err
}
