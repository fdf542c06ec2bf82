package admission

import (
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	storageClasses     = "storageclasses.storage.k8s.io"
	ingressClasses     = "ingressclasses.networking.k8s.io"
	defaultStorage     = "storageclass.kubernetes.io/is-default-class"
	defaultStorageBeta = "storageclass.beta.kubernetes.io/is-default-class"
	ingressAnnotation  = "kubernetes.io/ingress.class"
)

// defaultStorageClass gives a claim the default StorageClass unless it names a class. The empty name
// means a volume without a class.
func defaultStorageClass(r *Request) error {
	claim, ok := r.Object.(*corev1.PersistentVolumeClaim)
	if !ok || !r.createsObject() {
		return nil
	}
	return setDefaultClass(r.Snapshot, claim)
}

func setDefaultClass(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) error {
	if _, ok := claim.Annotations[corev1.BetaStorageClassAnnotation]; ok || claim.Spec.StorageClassName != nil {
		return nil
	}
	name, err := DefaultStorageClass(s)
	claim.Spec.StorageClassName = name
	return err
}

// DefaultStorageClass returns the name of the default StorageClass, or nil.
func DefaultStorageClass(s *store.Snapshot) (*string, error) {
	return newestDefault[*storagev1.StorageClass](s, storageClasses, defaultStorage, defaultStorageBeta)
}

// StorageClassOf returns the StorageClass that serves a claim, or nil.
func StorageClassOf(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (*storagev1.StorageClass, error) {
	return claims.FindClass(claims.ClassOf(c), func(name string) (*storagev1.StorageClass, error) {
		class, err := store.Get[*storagev1.StorageClass](s, api.Key{Resource: storageClasses, Name: name})
		if err != nil {
			return nil, apierr.IgnoreNotFound(err)
		}
		return class, nil
	})
}

// defaultIngressClass gives an Ingress the default IngressClass unless it names a class.
func defaultIngressClass(r *Request) error {
	ingress, ok := r.Object.(*networkingv1.Ingress)
	if !ok || !r.createsObject() || ingress.Spec.IngressClassName != nil {
		return nil
	}
	if _, ok := ingress.Annotations[ingressAnnotation]; ok {
		return nil
	}
	name, err := newestDefault[*networkingv1.IngressClass](r.Snapshot, ingressClasses, networkingv1.AnnotationIsDefaultIngressClass)
	ingress.Spec.IngressClassName = name
	return err
}

// newestDefault returns the name of the newest class that one of the annotations marks as the
// default, or nil. Ties go to the first name in sort order.
func newestDefault[T api.Object](snap *store.Snapshot, resource string, annotations ...string) (*string, error) {
	classes, err := store.List[T](snap, resource, "") // by name
	if err != nil {
		return nil, err
	}
	var newest api.Object
	for _, class := range classes {
		for _, a := range annotations {
			created := class.GetCreationTimestamp()
			newer := newest == nil || created.After(newest.GetCreationTimestamp().Time)
			if class.GetAnnotations()[a] == "true" && newer {
				newest = class
			}
		}
	}
	if newest == nil {
		return nil, nil
	}
	name := newest.GetName()
	return &name, nil
}
